//! Encodes the headers of a member. Names are stored byte for byte, whereas the tar crate would drop a `./`.

use std::io;
use std::ops::Range;

use tar::{Builder, EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use super::options::Format;

const NAME_FIELD: usize = 100;
const PREFIX_FIELD: usize = 155;

/// Encodes a member's header with its `name` and `link` target. The pax `records` and any long-name blocks come before
/// the header.
pub(super) fn encode(
    format: Format,
    header: &mut Header,
    mut name: &[u8],
    link: &[u8],
    mut records: Vec<(String, Vec<u8>)>,
) -> io::Result<Vec<u8>> {
    if format == Format::Ustar
        && name.len() > NAME_FIELD
        && let Some(slash) =
            name[..(name.len() - 1).min(PREFIX_FIELD + 1)].iter().rposition(|byte| *byte == b'/')
        && let Some(fields) = header.as_ustar_mut()
    {
        fill(&mut fields.prefix, &name[..slash]);
        name = &name[slash + 1..];
    }
    let mut blocks = Builder::new(Vec::new());
    for (text, kind, key) in
        [(link, EntryType::GNULongLink, "linkpath"), (name, EntryType::GNULongName, "path")]
    {
        match format {
            _ if text.len() <= NAME_FIELD => {}
            Format::Gnu => blocks.append(&long_name(kind, text.len() + 1), &[text, b"\0"].concat()[..])?,
            Format::Posix => records.insert(0, (key.to_owned(), text.to_vec())),
            Format::Ustar => return Err(io::Error::other("the name is too long for the ustar format")),
        }
    }
    blocks.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_slice())))?;
    fill(&mut header.as_old_mut().name, name);
    fill(&mut header.as_old_mut().linkname, link);
    header.set_cksum();
    Ok([blocks.get_ref().as_slice(), header.as_bytes()].concat())
}

fn long_name(kind: EntryType, length: usize) -> Header {
    let mut header = Header::new_gnu();
    fill(&mut header.as_old_mut().name, b"././@LongLink");
    header.set_entry_type(kind);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(length as u64);
    header.set_cksum();
    header
}

fn fill(field: &mut [u8], text: &[u8]) {
    let length = text.len().min(field.len());
    field[..length].copy_from_slice(&text[..length]);
}

/// Marks a GNU header as sparse. Returns the extension blocks for the extents that do not fit in the header.
pub(super) fn set_sparse(header: &mut Header, size: u64, mut extents: &[Range<u64>]) -> Vec<u8> {
    header.set_entry_type(EntryType::GNUSparse);
    header.set_size(extents.iter().map(|extent| extent.end - extent.start).sum());
    let fields = header.as_gnu_mut().expect("--sparse is refused for other formats");
    fields.set_real_size(size);
    extents = store(&mut fields.sparse, extents);
    fields.set_is_extended(!extents.is_empty());
    let mut blocks = Vec::new();
    while !extents.is_empty() {
        let mut block = GnuExtSparseHeader::new();
        extents = store(&mut block.sparse, extents);
        block.set_is_extended(!extents.is_empty());
        blocks.extend(block.as_bytes());
    }
    blocks
}

/// Stores extents in `slots`, and returns the extents that did not fit.
fn store<'a>(slots: &mut [GnuSparseHeader], extents: &'a [Range<u64>]) -> &'a [Range<u64>] {
    for (slot, extent) in slots.iter_mut().zip(extents) {
        slot.set_offset(extent.start);
        slot.set_length(extent.end - extent.start);
    }
    extents.get(slots.len()..).unwrap_or_default()
}

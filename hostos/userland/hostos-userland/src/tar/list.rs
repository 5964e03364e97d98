//! `tar -t`, and what `-v` prints in the other modes.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use tar::{EntryType, Header};

use super::{Tar, member};

pub(super) fn run(call: &Tar) -> io::Result<u8> {
    member::each(call, |_, _| Ok(0))
}

pub(super) struct Listing {
    out: Box<dyn Write>,
    /// The verbosity: 0 for no output, 1 for names only, and more for details.
    level: u8,
    numeric_owner: bool,
    /// The combined width of the owner and size columns, which never shrinks.
    width: usize,
}

impl Listing {
    pub(super) fn new(call: &Tar, is_stdout_taken: bool) -> Self {
        Self {
            out: if is_stdout_taken { Box::new(io::stderr()) } else { Box::new(io::stdout()) },
            level: call.verbose.saturating_add(call.list.into()),
            numeric_owner: call.numeric_owner,
            width: 19,
        }
    }

    pub(super) fn print(&mut self, header: &Header, size: u64, name: &Path, link: &Path) -> io::Result<()> {
        match self.level {
            0 => return Ok(()),
            1 => return writeln!(self.out, "{}", quoted(name)),
            _ => {}
        }
        let (kind, relation) = match header.entry_type() {
            EntryType::Directory => ('d', ""),
            EntryType::Symlink => ('l', " -> "),
            EntryType::Link => ('h', " link to "),
            EntryType::Fifo => ('p', ""),
            EntryType::Char => ('c', ""),
            EntryType::Block => ('b', ""),
            _ => ('-', ""),
        };
        let account = |name: Option<&[u8]>, id: io::Result<u64>| match name {
            Some(name) if !name.is_empty() && !self.numeric_owner => {
                String::from_utf8_lossy(name).into_owned()
            }
            _ => id.unwrap_or(0).to_string(),
        };
        let user = account(header.username_bytes(), header.uid());
        let owner = format!("{user}/{}", account(header.groupname_bytes(), header.gid()));
        let (major, minor) = member::device(header);
        let size = if matches!(kind, 'b' | 'c') { format!("{major},{minor}") } else { size.to_string() };
        self.width = self.width.max(owner.len() + 1 + size.len());
        let width = self.width - owner.len();
        let time = jiff::Timestamp::from_second(header.mtime()?.cast_signed()).unwrap_or_default();
        let time = time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%F %H:%M");
        let mode = crate::permissions(header.mode()?);
        writeln!(
            self.out,
            "{kind}{mode} {owner}{size:>width$} {time} {}{relation}{}",
            quoted(name),
            quoted(link)
        )
    }
}

/// Decodes the escapes that [`quoted`] writes, and keeps any other backslash.
pub(super) fn unquoted(mut rest: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    loop {
        let (byte, length) = match rest {
            [] => return name,
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', ..] => {
                ((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'), 4)
            }
            [b'\\', letter, ..] => {
                let known = br"\abfnrtv".iter().position(|it| it == letter);
                known.map_or((b'\\', 1), |index| (b"\\\x07\x08\x0C\n\r\t\x0B"[index], 2))
            }
            [byte, ..] => (*byte, 1),
        };
        name.push(byte);
        rest = &rest[length..];
    }
}

/// Formats a name with C escapes, so that it fits on one line.
fn quoted(name: &Path) -> String {
    let mut text = String::new();
    for chunk in name.as_os_str().as_bytes().utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' | '\n' | '\r' | '\t' => text.extend(character.escape_default()),
                _ if character.is_ascii_control() => text += &format!("\\{:03o}", u32::from(character)),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text
}

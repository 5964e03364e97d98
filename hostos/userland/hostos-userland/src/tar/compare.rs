//! Implements `tar -d`. The output matches GNU tar's, because Ansible parses it to decide whether to unpack an archive.

use std::fs::{self, File, Metadata};
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

use tar::EntryType;

use super::member::{self, Entry, Member};
use super::{DIFFERS, Tar};

pub(super) fn run(call: &Tar) -> io::Result<u8> {
    member::each(call, |member, entry| {
        let name = member.name.components().as_path().display();
        // A link may stand in for a directory, as when it is unpacked.
        let file =
            if member.kind.is_dir() { member.path().metadata() } else { member.path().symlink_metadata() };
        if file.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            eprintln!("tar: {name}: Warning: Cannot stat: No such file or directory");
            return Ok(DIFFERS);
        }
        let differences = differences(member, entry, &file?)?;
        for difference in &differences {
            println!("{name}: {difference}");
        }
        Ok(if differences.is_empty() { 0 } else { DIFFERS })
    })
}

fn differences(member: &Member<'_>, entry: &mut Entry<'_, '_>, file: &Metadata) -> io::Result<Vec<String>> {
    let kind = file.file_type();
    let mode = (file.mode() & 0o7777 != member.mode, "Mode differs");
    let not_linked = format!("Not linked to {}", member.link.display());
    let checks = match member.kind {
        EntryType::Link => {
            let original = member.directory.join(&member.link).symlink_metadata();
            vec![(
                !original.is_ok_and(|it| (it.dev(), it.ino()) == (file.dev(), file.ino())),
                not_linked.as_str(),
            )]
        }
        EntryType::Symlink => {
            vec![(!fs::read_link(member.path()).is_ok_and(|it| it == member.link), "Symlink differs")]
        }
        EntryType::Directory if kind.is_dir() => vec![mode],
        EntryType::Fifo if kind.is_fifo() => vec![mode],
        EntryType::Char if kind.is_char_device() => vec![mode],
        EntryType::Block if kind.is_block_device() => vec![mode],
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse if kind.is_file() => {
            let has_same_size = file.len() == entry.size();
            vec![
                mode,
                (file.uid() != member.uid, "Uid differs"),
                (file.gid() != member.gid, "Gid differs"),
                (file.mtime() != member.modified.0, "Mod time differs"),
                (!has_same_size, "Size differs"),
                (has_same_size && !is_same(entry, File::open(member.path())?)?, "Contents differ"),
            ]
        }
        _ => vec![(true, "File type differs")],
    };
    Ok(checks.into_iter().filter(|(differs, _)| *differs).map(|(_, text)| text.to_owned()).collect())
}

fn is_same(stored: impl Read, mut file: File) -> io::Result<bool> {
    let mut stored = BufReader::with_capacity(64 * 1024, stored);
    let mut present = Vec::new();
    while let expected @ [_, ..] = stored.fill_buf()? {
        present.resize(expected.len(), 0);
        file.read_exact(&mut present)?;
        if present != expected {
            return Ok(false);
        }
        stored.consume(present.len());
    }
    Ok(true)
}

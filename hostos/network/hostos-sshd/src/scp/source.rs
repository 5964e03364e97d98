//! `scp -f`: sends files.

use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::Peer;

pub(super) fn send<R: BufRead, W: Write>(
    peer: &mut Peer<R, W>,
    paths: &[PathBuf],
    recursive: bool,
    preserve: bool,
) -> io::Result<()> {
    // The client says when it is ready.
    peer.accepted()?;
    paths.iter().try_for_each(|path| send_one(peer, path, recursive, preserve))
}

fn send_one<R: BufRead, W: Write>(
    peer: &mut Peer<R, W>,
    path: &Path,
    recursive: bool,
    preserve: bool,
) -> io::Result<()> {
    let name = path.display().to_string();
    let opened = File::open(path).and_then(|file| file.metadata().map(|meta| (file, meta)));
    let (file, meta) = match opened {
        Ok(opened) => opened,
        Err(error) => return peer.complain(&name, &reason(&error)),
    };
    if meta.is_dir() && recursive {
        return send_directory(peer, path, &meta, preserve);
    }
    if !meta.is_file() {
        return peer.complain(&name, &"not a regular file");
    }
    if preserve && !send_times(peer, &meta)? {
        return Ok(());
    }
    peer.send(&record(b'C', &meta, meta.len(), path))?;
    if !peer.accepted()? {
        return Ok(());
    }
    let sent = io::copy(&mut file.take(meta.len()), &mut peer.output);
    // The client waits for as many bytes as it was promised.
    let missing = meta.len() - sent.as_ref().copied().unwrap_or_default();
    io::copy(&mut io::repeat(0).take(missing), &mut peer.output)?;
    match sent {
        Ok(_) if missing == 0 => peer.accept()?,
        Ok(_) => peer.complain(&name, &"the file has become shorter")?,
        Err(error) => peer.complain(&name, &reason(&error))?,
    }
    peer.accepted().map(drop)
}

fn send_directory<R: BufRead, W: Write>(
    peer: &mut Peer<R, W>,
    path: &Path,
    meta: &Metadata,
    preserve: bool,
) -> io::Result<()> {
    let entries = match fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Ok(entries) => entries,
        Err(error) => return peer.complain(&path.display().to_string(), &reason(&error)),
    };
    if preserve && !send_times(peer, meta)? {
        return Ok(());
    }
    peer.send(&record(b'D', meta, 0, path))?;
    if !peer.accepted()? {
        return Ok(());
    }
    for entry in entries {
        send_one(peer, &entry.path(), true, preserve)?;
    }
    peer.send(b"E\n")?;
    peer.accepted().map(drop)
}

fn send_times<R: BufRead, W: Write>(peer: &mut Peer<R, W>, meta: &Metadata) -> io::Result<bool> {
    peer.send(format!("T{} 0 {} 0\n", meta.mtime().max(0), meta.atime().max(0)).as_bytes())?;
    peer.accepted()
}

/// Encodes the record of a file or directory. Newlines in its name are escaped as in OpenSSH.
fn record(kind: u8, meta: &Metadata, size: u64, path: &Path) -> Vec<u8> {
    // `.` and `..` have no name of their own.
    let whole = path
        .file_name()
        .map(ToOwned::to_owned)
        .or_else(|| path.canonicalize().ok().and_then(|path| path.file_name().map(ToOwned::to_owned)));
    let whole = whole.unwrap_or_else(|| "root".into());
    let mut record = format!("{}{:04o} {size} ", char::from(kind), meta.mode() & 0o7777).into_bytes();
    for byte in whole.as_bytes() {
        match byte {
            b'\n' => record.extend(br"\^J"),
            byte => record.push(*byte),
        }
    }
    record.push(b'\n');
    record
}

/// Returns an OS error's message without the number that Rust appends.
pub(super) fn reason(error: &io::Error) -> String {
    error
        .raw_os_error()
        .map_or_else(|| error.to_string(), |code| nix::errno::Errno::from_raw(code).desc().to_owned())
}

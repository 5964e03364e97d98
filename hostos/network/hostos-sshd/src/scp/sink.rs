//! `scp -t`: receives files.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, FileTimes, OpenOptions, Permissions};
use std::io::{self, BufRead, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use nix::sys::stat::{Mode, umask};

use super::source::reason;
use super::{Options, Peer};

/// The options for receiving files.
struct Sink {
    recursive: bool,
    preserve: bool,
    umask: u32,
}

/// A file or directory that a record announces.
struct Entry {
    mode: u32,
    size: u64,
    name: Vec<u8>,
}

pub(super) fn take<R: BufRead, W: Write>(peer: &mut Peer<R, W>, options: &Options) -> io::Result<()> {
    let mask = umask(Mode::empty());
    umask(mask);
    let sink = Sink { recursive: options.recursive, preserve: options.preserve, umask: mask.bits() };
    let [target] = options.paths.as_slice() else {
        return peer.complain("-t", &"one target is needed");
    };
    if options.directory && !target.is_dir() {
        return peer.complain(&target.display().to_string(), &"Not a directory");
    }
    sink.take(peer, target)
}

impl Sink {
    /// Receives records until the client has sent them all, or until it sends the record that ends the directory
    /// `target`.
    fn take<R: BufRead, W: Write>(&self, peer: &mut Peer<R, W>, target: &Path) -> io::Result<()> {
        peer.accept()?;
        let mut times = None;
        loop {
            if peer.input.fill_buf()?.is_empty() {
                return Ok(());
            }
            let line = peer.line()?;
            let (kind, rest) = line.split_first().unwrap_or((&0, &[]));
            match kind {
                1 => peer.errors += 1,
                2 => return Err(io::Error::other("the client has given up")),
                b'E' => return peer.accept(),
                b'T' => {
                    times = read_times(rest);
                    peer.accept()?;
                }
                b'C' | b'D' => {
                    let Some(entry) = Entry::read(rest) else {
                        peer.complain("protocol error", &String::from_utf8_lossy(&line))?;
                        return Err(io::ErrorKind::InvalidData.into());
                    };
                    let name = OsStr::from_bytes(&entry.name);
                    let path = if target.is_dir() { target.join(name) } else { target.to_owned() };
                    if *kind == b'C' {
                        self.take_file(peer, &path, &entry, times.take())?;
                    } else {
                        self.take_directory(peer, &path, &entry, times.take())?;
                    }
                }
                _ => {
                    peer.complain("protocol error", &String::from_utf8_lossy(&line))?;
                    return Err(io::ErrorKind::InvalidData.into());
                }
            }
        }
    }

    fn mode(&self, entry: &Entry) -> u32 {
        if self.preserve { entry.mode } else { entry.mode & !self.umask }
    }

    fn take_file<R: BufRead, W: Write>(
        &self,
        peer: &mut Peer<R, W>,
        path: &Path,
        entry: &Entry,
        times: Option<FileTimes>,
    ) -> io::Result<()> {
        let is_new = fs::symlink_metadata(path).is_err();
        // Set the mode at creation, so that other users cannot read a private file during the transfer.
        let opened = OpenOptions::new().write(true).create(true).mode(self.mode(entry) & 0o777).open(path);
        let mut file = match opened {
            Ok(file) => file,
            Err(error) => return peer.complain(&path.display().to_string(), &reason(&error)),
        };
        peer.accept()?;
        let mut stored = copy(&mut peer.input, &mut file, entry.size)?;
        if file.metadata()?.is_file() {
            stored = stored.and_then(|()| file.set_len(entry.size));
        }
        if is_new || self.preserve {
            stored = stored.and_then(|()| file.set_permissions(Permissions::from_mode(self.mode(entry))));
        }
        peer.accepted()?;
        if let Some(times) = times {
            stored = stored.and_then(|()| file.set_times(times));
        }
        match stored {
            Ok(()) => peer.accept(),
            Err(error) => peer.complain(&path.display().to_string(), &reason(&error)),
        }
    }

    fn take_directory<R: BufRead, W: Write>(
        &self,
        peer: &mut Peer<R, W>,
        path: &Path,
        entry: &Entry,
        times: Option<FileTimes>,
    ) -> io::Result<()> {
        if !self.recursive {
            peer.complain(&path.display().to_string(), &"a directory came without -r")?;
            return Err(io::ErrorKind::InvalidData.into());
        }
        let is_new = !path.exists();
        // A new directory gets its final mode only after its files are written, because that mode may forbid writing.
        let made =
            if is_new { DirBuilder::new().mode(0o700).create(path) } else { fs::read_dir(path).map(drop) };
        if let Err(error) = made {
            return peer.complain(&path.display().to_string(), &reason(&error));
        }
        self.take(peer, path)?;
        let mut done = Ok(());
        if is_new || self.preserve {
            done = fs::set_permissions(path, Permissions::from_mode(self.mode(entry)));
        }
        if let Some(times) = times {
            done = done.and_then(|()| File::open(path)?.set_times(times));
        }
        if let Err(error) = done {
            // The error goes to stderr, because the record that ends the directory has already been acknowledged.
            peer.errors += 1;
            eprintln!("scp: {}: {}", path.display(), reason(&error));
        }
        Ok(())
    }
}

/// Copies `size` bytes, and reads them all even if writing fails, since the client sends them anyway. The outer error
/// is a failure to read from the client, and the inner error is a failure to write the file.
fn copy(from: &mut impl Read, to: &mut File, size: u64) -> io::Result<io::Result<()>> {
    let mut buffer = vec![0; 64 * 1024];
    let mut left = size;
    let mut stored = Ok(());
    while left > 0 {
        let wanted = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        let count = from.read(&mut buffer[..wanted])?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if stored.is_ok() {
            stored = to.write_all(&buffer[..count]);
        }
        left -= count as u64;
    }
    Ok(stored)
}

impl Entry {
    /// Parses `0644 5 name`. Rejects names that would leave the directory.
    fn read(text: &[u8]) -> Option<Self> {
        let mut parts = text.splitn(3, |byte| *byte == b' ');
        let mut number = |radix| {
            let text = std::str::from_utf8(parts.next()?).ok()?;
            u64::from_str_radix(text, radix).ok()
        };
        let mode = number(8)?;
        let size = number(10)?;
        let name = parts.next()?;
        let harmless = !name.is_empty() && !name.contains(&b'/') && name != b"." && name != b"..";
        harmless.then_some(Self { mode: u32::try_from(mode & 0o7777).ok()?, size, name: name.to_vec() })
    }
}

fn read_times(text: &[u8]) -> Option<FileTimes> {
    let text = std::str::from_utf8(text).ok()?;
    let seconds: Vec<u64> = text.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
    let [modified, _, accessed, _] = seconds.as_slice() else { return None };
    let time = |seconds: &u64| UNIX_EPOCH.checked_add(Duration::from_secs(*seconds));
    Some(FileTimes::new().set_modified(time(modified)?).set_accessed(time(accessed)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_leads_nowhere_else() {
        let entry = Entry::read(b"0644 5 a b").unwrap();
        assert_eq!((entry.mode, entry.size, entry.name), (0o644, 5, b"a b".to_vec()));
        for bad in ["0644 5 ..", "0644 5 .", "0644 5 a/b", "0644 5 ", "0644 5", "0999 5 a", "0644 -5 a"] {
            assert!(Entry::read(bad.as_bytes()).is_none(), "{bad}");
        }
    }
}

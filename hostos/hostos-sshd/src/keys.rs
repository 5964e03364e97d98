//! Whose keys open an account: `~/.ssh/authorized_keys` and every file of `authorized_keys.d`.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use russh::keys::ssh_key::PublicKey;
use tracing::warn;

use crate::rights::{self, Rights};

/// More than this is not a list of keys.
const LARGEST: u64 = 1024 * 1024;

/// What `offered` allows a client at `peer`; nothing if it is not among the keys in the home directory `home`.
pub(crate) fn authorized(home: &Path, offered: &PublicKey, peer: IpAddr) -> Option<Rights> {
    files(&home.join(".ssh")).iter().find_map(|path| search(&read(path)?, offered, peer, path))
}

fn files(ssh: &Path) -> Vec<PathBuf> {
    let mut files = vec![ssh.join("authorized_keys"), ssh.join("authorized_keys2")];
    if let Ok(entries) = fs::read_dir(ssh.join("authorized_keys.d")) {
        let visible = |name: &std::ffi::OsStr| !name.to_string_lossy().starts_with('.');
        files.extend(entries.flatten().filter(|entry| visible(&entry.file_name())).map(|entry| entry.path()));
    }
    files
}

fn read(path: &Path) -> Option<String> {
    let meta = fs::metadata(path).ok()?;
    if !meta.is_file() || meta.len() > LARGEST {
        return None;
    }
    let bytes = fs::read(path).ok()?;
    match text_input::decode(&bytes) {
        Ok(text) => Some(text.into_owned()),
        // Keys are ASCII, whatever the encoding of the comments beside them.
        Err(error) => {
            warn!(path = %path.display(), %error, "authorized keys are not clean text");
            Some(String::from_utf8_lossy(&bytes).into_owned())
        }
    }
}

fn search(text: &str, offered: &PublicKey, peer: IpAddr, path: &Path) -> Option<Rights> {
    let lines = text.lines().map(str::trim).enumerate();
    for (index, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let skipped = |reason: &dyn std::fmt::Display| {
            warn!(path = %path.display(), line = index + 1, %reason, "authorized key skipped");
        };
        let (options, key) = match parse(line) {
            Ok(key) => ("", key),
            Err(error) => {
                let (options, rest) = rights::split(line);
                match parse(rest) {
                    Ok(key) => (options, key),
                    Err(_) => {
                        skipped(&error);
                        continue;
                    }
                }
            }
        };
        if key.key_data() != offered.key_data() {
            continue;
        }
        match Rights::of(options, peer, Timestamp::now()) {
            Ok(rights) => return Some(rights),
            // The same key may stand on a further line, with other options.
            Err(error) => skipped(&error),
        }
    }
    None
}

/// Type and key; what follows is a comment.
fn parse(text: &str) -> Result<PublicKey, russh::keys::ssh_key::Error> {
    let mut words = text.split_whitespace();
    let (kind, key) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    PublicKey::from_openssh(&format!("{kind} {key}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILM+rvN+ot98qgEN796jTiQfZfG1KaT0PtFDJ/XFSqti a@b";
    const OTHER: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIhBEFvoKsf8wPYBdHDhm7DTA3Fl0iVQ9Rm2kbvWmDTF c";

    fn find(text: &str) -> Option<Rights> {
        let offered = PublicKey::from_openssh(&KEY.replace("a@b", "x")).unwrap();
        search(text, &offered, IpAddr::from([192, 0, 2, 7]), Path::new("f"))
    }

    #[test]
    fn a_key_is_found_among_comments_whatever_its_own_comment() {
        assert_eq!(find(&format!("# mine\n\n{OTHER}\n{KEY}\n")), Some(Rights::default()));
        assert_eq!(find(&KEY.replace(' ', "\t ")), Some(Rights::default()));
        assert_eq!(find(OTHER), None);
    }

    #[test]
    fn options_of_a_key_are_obeyed() {
        let rights = find(&format!("command=\"echo a b\",no-pty {KEY}")).expect("it opens the account");
        assert_eq!((rights.command.as_deref(), rights.terminal), (Some("echo a b"), false));
        assert_eq!(find(&format!("from=\"10.0.0.1\" {KEY}")), None);
        assert_eq!(find(&format!("from=\"10.0.0.1\" {KEY}\n{KEY}")), Some(Rights::default()));
        assert_eq!(find(&format!("no-such-option {KEY}")), None);
    }

    #[test]
    fn keys_are_found_however_their_file_was_saved() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("authorized_keys");
        let utf16: Vec<u8> =
            "\u{feff}".encode_utf16().chain(KEY.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        let with_mark = format!("\u{feff}{KEY}\r\n").into_bytes();
        let latin = [KEY.as_bytes(), b" M\xfcller\n"].concat();
        for bytes in [utf16, with_mark, latin] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(find(&read(&path).unwrap()), Some(Rights::default()));
        }
    }
}

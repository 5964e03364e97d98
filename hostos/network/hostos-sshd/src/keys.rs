//! The authorized keys of an account: those in `AuthorizedKeysFile`, and in every file of `~/.ssh/authorized_keys.d`.

use std::fs;
use std::net::IpAddr;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etc_files::sshd::Settings;
use etc_files::{Disk, Files as _};
use jiff::Timestamp;
use russh::keys::ssh_key::{Algorithm, Certificate, PublicKey};
use tracing::warn;

use crate::accounts::Account;
use crate::rights::{self, Rights};

/// The maximum size of a file of keys, in bytes.
const LARGEST: u64 = 1024 * 1024;
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// fleetd's audit socket. Each datagram has four lines: the user, the client's address, the action, and the reason why
/// the action was refused. The last line is empty if the action was allowed.
const AUDIT_SOCKET: &str = "/run/fleet-audit.sock";

/// A cluster user's line in an authorized keys file. fleetd manages the line, which ends with `ID rmachine-user=NAME`.
/// Removing such a line also closes the open connections that logged in with its key, whereas removing an ordinary line
/// does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UserLine {
    path: PathBuf,
    id: String,
    pub(crate) name: String,
}

impl UserLine {
    fn of(path: &Path, line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let name = words.next_back()?.strip_prefix("rmachine-user=")?.to_owned();
        Some(Self { path: path.to_owned(), id: words.next_back()?.to_owned(), name })
    }

    /// Adds a login to the cluster's audit log. It never waits for fleetd, since an administrator may be logging in to
    /// repair fleetd.
    pub(crate) fn report_login(&self, account: &str, peer: IpAddr) {
        let message = format!("{}\n{}\nssh: log in as {account}\n", self.name, peer.to_canonical());
        let sent = UnixDatagram::unbound().and_then(|socket| {
            socket.set_nonblocking(true)?;
            socket.send_to(message.as_bytes(), AUDIT_SOCKET)
        });
        if let Err(error) = sent {
            tracing::warn!(cluster_user = self.name, %error, "login is not in the audit log");
        }
    }

    pub(crate) async fn until_removed(&self) {
        let is_own = |line: &str| Self::of(&self.path, line).as_ref() == Some(self);
        while read(&self.path).is_some_and(|text| entries(&text).any(is_own)) {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }
}

/// Returns the rights of a client that connects from `peer` with the key `offered`. Returns `None` if that key is not
/// among the account's keys.
pub(crate) fn authorized(
    account: &Account,
    settings: &Settings,
    offered: &PublicKey,
    peer: IpAddr,
) -> Option<Rights> {
    let usual = [".ssh/authorized_keys", ".ssh/authorized_keys2"].map(str::to_owned);
    let patterns =
        settings.first("AuthorizedKeysFile").unwrap_or(&usual).iter().filter(|pattern| *pattern != "none");
    patterns
        .flat_map(|pattern| files(account, settings, pattern))
        .find_map(|path| search(&read(&path)?, offered, peer, &path))
}

/// Whether the revocation list at `path` contains `offered`. As in OpenSSH, an unreadable list revokes all keys.
pub(crate) fn is_revoked(path: &Path, offered: &PublicKey) -> bool {
    let key_of = |line: &str| match Certificate::from_openssh(&without_comment(line)) {
        Ok(certificate) => Some(certificate.public_key().clone().into()),
        Err(_) => parse(line).ok(),
    };
    let keys = read(path).and_then(|text| entries(&text).map(key_of).collect::<Option<Vec<PublicKey>>>());
    if keys.is_none() {
        warn!(path = %path.display(), "RevokedKeys is not a readable list of public keys, so all keys are refused");
    }
    keys.is_none_or(|keys| keys.iter().any(|key| key.key_data() == offered.key_data()))
}

pub(crate) fn is_fido(algorithm: &Algorithm) -> bool {
    matches!(algorithm, Algorithm::SkEd25519 | Algorithm::SkEcdsaSha2NistP256)
}

/// The lines that are neither empty nor comments.
pub(crate) fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the files that `pattern` names, without those that `StrictModes` refuses.
pub(crate) fn files(account: &Account, settings: &Settings, pattern: &str) -> Vec<PathBuf> {
    let expand = |part: &str| {
        let part = part.replace("%u", &account.name).replace("%U", &account.uid.to_string());
        part.replace("%h", &account.home.to_string_lossy())
    };
    let path = account.home.join(pattern.split("%%").map(expand).collect::<Vec<_>>().join("%"));
    let matching = |pattern: &str| Disk.matching(pattern).unwrap_or_default().into_iter().map(PathBuf::from);
    let text = path.to_string_lossy();
    let mut files =
        if unit_file::glob::is_pattern(pattern) { matching(&text).collect() } else { vec![path.clone()] };
    // Also read `authorized_keys.d`, where Ignition writes its keys. Other systems merge that directory into
    // `authorized_keys`.
    if path.ends_with(".ssh/authorized_keys") {
        files.extend(matching(&format!("{text}.d/*")));
    }
    files.retain(|file| crate::strict_modes::allows(settings, account, file));
    files
}

pub(crate) fn read(path: &Path) -> Option<String> {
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
            Ok(rights) => return Some(Rights { user: UserLine::of(path, line), ..rights }),
            // The same key may stand on a further line, with other options.
            Err(error) => skipped(&error),
        }
    }
    None
}

pub(crate) fn parse(text: &str) -> Result<PublicKey, russh::keys::ssh_key::Error> {
    PublicKey::from_openssh(&without_comment(text))
}

/// Returns a line's key type and key, without the comment.
fn without_comment(text: &str) -> String {
    text.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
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

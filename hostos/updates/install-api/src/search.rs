//! How a workstation finds installers. It sends a [`request`] to UDP port [`PORT`] of a broadcast address or of one
//! computer, and each installer replies with an [`Announcement`]. Nothing here is authenticated.
//!
//! A newly installed system may get another address than its installer had, so it replies too, while it has the file
//! [`MARKER`]. Its reply begins differently, so that older workstations do not take it for an installer.

use serde::{Deserialize, Serialize};

/// The UDP port on which installers listen.
pub const PORT: u16 = 23760;

/// The size of a request, and the maximum size of a response. Since a response is never larger than its request,
/// requests with a forged sender cannot be used to amplify traffic.
pub const DATAGRAM_SIZE: usize = 1200;

/// The file that makes an installed system answer searches. The workstation removes it once the machine is created.
pub const MARKER: &str = "/etc/rmachine/answer-searches";

const REQUEST: &[u8] = b"rmachine installer?\n";
const ANSWER: &[u8] = b"rmachine installer\n";
const INSTALLED_ANSWER: &[u8] = b"rmachine installed\n";

/// The datagram that installers answer.
#[must_use]
pub fn request() -> Vec<u8> {
    let mut datagram = REQUEST.to_vec();
    datagram.resize(DATAGRAM_SIZE, 0);
    datagram
}

/// Whether an installer should answer this datagram.
#[must_use]
pub fn is_request(datagram: &[u8]) -> bool {
    datagram.len() >= DATAGRAM_SIZE && datagram.starts_with(REQUEST)
}

/// An installer's response to a search. The installer accepts ssh connections on port 22, at the address from which
/// this response came.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Announcement {
    /// The computer's MAC addresses, such as `52:54:00:ab:cd:ef`. The card that faces the workstation comes first.
    pub macs: Vec<String>,
    /// The computer's vendor and model.
    pub model: String,
    /// The installer's ssh host key, as `ssh-ed25519 AAAA…`. Each boot generates a new key.
    pub host_key: String,
    /// The public key with which root logs in.
    pub login_key: String,
}

impl Announcement {
    /// Encodes the announcement. Returns `None` if it is too long.
    #[must_use]
    pub fn to_datagram(&self) -> Option<Vec<u8>> {
        self.encode(ANSWER)
    }

    /// Encodes the announcement of an installed system. Returns `None` if it is too long.
    #[must_use]
    pub fn to_installed_datagram(&self) -> Option<Vec<u8>> {
        self.encode(INSTALLED_ANSWER)
    }

    fn encode(&self, prefix: &[u8]) -> Option<Vec<u8>> {
        let datagram = [prefix, &serde_json::to_vec(self).ok()?].concat();
        (datagram.len() <= DATAGRAM_SIZE).then_some(datagram)
    }

    /// Parses an announcement. Control characters are refused, since the text is shown on terminals.
    #[must_use]
    pub fn parse(datagram: &[u8]) -> Option<Self> {
        Self::decode(datagram.strip_prefix(ANSWER)?)
    }

    /// Parses the announcement of an installed system, which has no login key.
    #[must_use]
    pub fn parse_installed(datagram: &[u8]) -> Option<Self> {
        Self::decode(datagram.strip_prefix(INSTALLED_ANSWER)?)
    }

    fn decode(json: &[u8]) -> Option<Self> {
        let found: Self = serde_json::from_slice(json).ok()?;
        let text = [found.macs.concat().as_str(), &found.model, &found.host_key, &found.login_key].concat();
        let is_valid = !found.macs.is_empty() && !text.contains(char::is_control);
        is_valid.then_some(found)
    }

    /// Whether root may log in with this public key. Comments are not compared.
    #[must_use]
    pub fn accepts(&self, public_key: &str) -> bool {
        self.login_key.split_whitespace().take(2).eq(public_key.split_whitespace().take(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announcement(model: &str) -> Announcement {
        Announcement {
            macs: vec!["52:54:00:ab:cd:ef".into()],
            model: model.into(),
            host_key: "ssh-ed25519 HOST".into(),
            login_key: "ssh-ed25519 LOGIN".into(),
        }
    }

    #[test]
    fn an_answer_is_never_longer_than_its_request() {
        assert!(is_request(&request()));
        assert!(!is_request(REQUEST));
        assert_eq!(announcement(&"x".repeat(DATAGRAM_SIZE)).to_datagram(), None);
    }

    #[test]
    fn only_printable_answers_are_read() {
        let read = |model| Announcement::parse(&announcement(model).to_datagram().unwrap());
        assert_eq!(read("NUC"), Some(announcement("NUC")));
        assert_eq!(read("\x1b[2J"), None);
        assert_eq!(Announcement::parse(&request()), None);
    }

    #[test]
    fn keys_are_compared_without_their_comments() {
        assert!(announcement("").accepts("ssh-ed25519 LOGIN rmachine installer\n"));
        assert!(!announcement("").accepts("ssh-ed25519 OTHER"));
    }

    #[test]
    fn an_installed_system_is_not_taken_for_an_installer() {
        let own = announcement("NUC");
        let installed = own.to_installed_datagram().unwrap();
        assert_eq!(Announcement::parse(&installed), None);
        assert_eq!(Announcement::parse_installed(&own.to_datagram().unwrap()), None);
        assert_eq!(Announcement::parse_installed(&installed), Some(own));
    }
}

//! The format of the files that `kvctl snapshot restore` leaves for `kvd`: the snapshot and a description of the new
//! cluster. The two programs do the I/O.

use std::path::{Path, PathBuf};

/// The settings of a new cluster that is restored from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// All initial members, as `NAME=URL,…`.
    pub cluster: String,
    /// The initial cluster token.
    pub token: String,
    /// This member's peer URLs, with commas between them.
    pub peer_urls: String,
}

/// The amount that is added to the revision when a store is restored to an older state. It keeps clients from seeing
/// the revision go backwards. The amount exceeds a week's worth of revisions at 1500 writes per second.
pub const REVISION_BUMP: i64 = 1_000_000_000;
/// The largest bump that is accepted.
pub const MAX_REVISION_BUMP: i64 = 1 << 56;

const BUMP: &str = "bump-revision: ";
const NAMES: [&str; 3] = ["initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"];

impl Restored {
    /// Returns the path of the snapshot file.
    #[must_use]
    pub fn snapshot(data_dir: &Path) -> PathBuf {
        data_dir.join("restored").join("snapshot.db")
    }

    /// Returns the path of the file that describes the cluster.
    #[must_use]
    pub fn member(data_dir: &Path) -> PathBuf {
        data_dir.join("restored").join("member")
    }

    /// Serialises the cluster description.
    #[must_use]
    pub fn text(&self) -> String {
        let values = [&self.cluster, &self.token, &self.peer_urls];
        NAMES.iter().zip(values).map(|(name, value)| format!("{name}: {value}\n")).collect()
    }

    /// Serialises the cluster description, with a request to raise the snapshot's revision by `amount` and compact all
    /// history.
    #[must_use]
    pub fn text_with_bump(&self, amount: i64) -> String {
        format!("{}{BUMP}{amount}\n", self.text())
    }

    /// Returns the revision bump in a cluster description: 0 if there is none, and `None` if it is invalid.
    #[must_use]
    pub fn parse_bump(text: &str) -> Option<i64> {
        let Some(amount) = text.lines().find_map(|line| line.strip_prefix(BUMP)) else { return Some(0) };
        amount.parse().ok().filter(|amount| (0..=MAX_REVISION_BUMP).contains(amount))
    }

    /// Parses a cluster description. Returns `None` if a field is missing.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let value = |name: &str| {
            text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).map(str::to_owned)
        };
        let [cluster, token, peer_urls] = NAMES.map(value);
        Some(Self { cluster: cluster?, token: token?, peer_urls: peer_urls? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let restored = Restored {
            cluster: "a=http://1.1.1.1:2380,b=http://1.1.1.2:2380".to_owned(),
            token: "a b".to_owned(),
            peer_urls: "http://1.1.1.1:2380".to_owned(),
        };
        assert_eq!(Restored::parse_bump(&restored.text()), Some(0));
        assert_eq!(Restored::parse_bump(&restored.text_with_bump(7)), Some(7));
        assert_eq!(Restored::parse_bump(&restored.text_with_bump(-7)), None);
        assert_eq!(Restored::parse(&restored.text()), Some(restored));
        assert_eq!(Restored::parse("initial-cluster: a=http://1.1.1.1:2380\n"), None);
    }
}

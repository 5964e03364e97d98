//! Whether kv still has the history that Kubernetes' programs have cached.
//!
//! After the restore of a recent backup without a bump, the revision may catch up before kubed looks. So a manager also
//! looks at a file that kvd writes once for each data directory. What was seen last is in [`RUN`], like the programs'
//! units, so a restore is noticed even if kubed did not run during it.

use std::os::unix::fs::MetadataExt as _;

use anyhow::Result;
use kube_core::rollout::Position;
use serde::{Deserialize, Serialize};

use crate::files::{self, RUN};

const KV_FORMAT: &str = "/var/lib/kv/member/format";

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Seen {
    position: Option<Position>,
    /// When the inode of [`KV_FORMAT`] changed. Every file system has that time, and no copy keeps it.
    data: Option<i64>,
}

impl Seen {
    fn loss_since(self, earlier: Self) -> Option<&'static str> {
        if self.data.zip(earlier.data).is_some_and(|(now, then)| now != then) {
            return Some("kv's data was replaced");
        }
        self.position?.is_restored_since(earlier.position?).then_some("kv was restored")
    }
}

/// Why the programs' caches are stale, if they are. The answer stays the same until [`forget`].
pub(crate) fn check(position: Option<Position>, is_manager: bool) -> Result<Option<&'static str>> {
    let earlier: Seen =
        files::read(&path())?.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
    // The file is missing during a restore.
    let data = std::fs::metadata(KV_FORMAT).ok().map(|file| file.ctime()).or(earlier.data);
    let seen = Seen { position: position.or(earlier.position), data: data.filter(|_| is_manager) };
    let loss = seen.loss_since(earlier);
    if loss.is_none() {
        files::write(&path(), &serde_json::to_string(&seen)?)?;
    }
    Ok(loss)
}

/// Call it once the programs have stopped.
pub(crate) fn forget() -> Result<()> {
    files::remove(&path())
}

fn path() -> String {
    format!("{RUN}/history.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_data_is_a_loss_although_the_revision_has_caught_up() {
        let seen = |revision, data| Seen { position: Some(Position { cluster: 1, revision }), data };
        assert!(seen(901, Some(8)).loss_since(seen(900, Some(7))).is_some());
        assert!(seen(899, None).loss_since(seen(900, None)).is_some());
        assert_eq!(seen(901, Some(7)).loss_since(seen(900, Some(7))), None);
        assert_eq!(seen(901, Some(7)).loss_since(seen(900, None)), None, "a promotion");
        assert_eq!(seen(901, Some(7)).loss_since(Seen::default()), None);
    }
}

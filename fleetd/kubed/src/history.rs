//! Whether kv still has the history that Kubernetes' programs have cached.
//!
//! After the restore of a recent backup without a bump, the revision may catch up before kubed looks. So a manager also
//! looks at a file that kvd writes once for each data directory, and publishes its time for the workers. What was seen
//! last is in [`RUN`], like the programs' units, so a restore is noticed even if kubed did not run during it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;

use anyhow::Result;
use kube_core::rollout::Position;
use serde::{Deserialize, Serialize};

use crate::files::{self, RUN};

const KV_FORMAT: &str = "/var/lib/kv/member/format";

#[derive(Default, Serialize, Deserialize)]
struct Seen {
    position: Option<Position>,
    /// The [`data_time`] of managers.
    data: BTreeMap<Ipv4Addr, i64>,
}

impl Seen {
    fn loss_since(&self, earlier: &Self) -> Option<&'static str> {
        if self.data.iter().any(|(manager, now)| earlier.data.get(manager).is_some_and(|then| then != now)) {
            return Some("kv's data was replaced");
        }
        self.position?.is_restored_since(earlier.position?).then_some("kv was restored")
    }
}

/// When this machine's kv got its data directory. Every file system has the change time, and no copy keeps it.
pub(crate) fn data_time() -> Option<i64> {
    std::fs::metadata(KV_FORMAT).ok().map(|file| file.ctime())
}

/// Why the programs' caches are stale, if they are. The answer stays the same until [`forget`]. `data` is empty while it
/// is unknown, as during a restore.
pub(crate) fn check(
    position: Option<Position>,
    data: BTreeMap<Ipv4Addr, i64>,
) -> Result<Option<&'static str>> {
    let earlier = load()?;
    let data = if data.is_empty() { earlier.data.clone() } else { data };
    let seen = Seen { position: position.or(earlier.position), data };
    let loss = seen.loss_since(&earlier);
    if loss.is_none() {
        files::write(&path(), &serde_json::to_string(&seen)?)?;
    }
    Ok(loss)
}

/// Whether the kv of this manager has new data that the daemon has yet to act on.
pub(crate) fn is_replaced(own: Ipv4Addr) -> Result<bool> {
    Ok(load()?.data.get(&own).is_some_and(|then| data_time() != Some(*then)))
}

fn load() -> Result<Seen> {
    Ok(files::read(&path())?.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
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
        let seen = |revision, manager, time| Seen {
            position: Some(Position { cluster: 1, revision }),
            data: [(Ipv4Addr::from_bits(manager), time)].into(),
        };
        let earlier = seen(900, 1, 7);
        assert!(seen(901, 1, 8).loss_since(&earlier).is_some());
        assert!(seen(899, 1, 7).loss_since(&earlier).is_some());
        assert_eq!(seen(901, 1, 7).loss_since(&earlier), None);
        assert_eq!(seen(901, 2, 8).loss_since(&earlier), None, "another manager");
        assert_eq!(earlier.loss_since(&Seen::default()), None);
    }
}

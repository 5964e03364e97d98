//! Stores a [`History`] in files below [`RUN`]. The files last as long as the units of Kubernetes' programs, so kubed
//! notices a restore of kv even if kubed was not running at the time.

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;

use anyhow::Result;
use kube_core::state::History;

use crate::files::{self, RUN};

/// A file that kvd writes once for each data directory.
const KV_FORMAT: &str = "/var/lib/kv/member/format";

/// Returns when this machine's kv data directory was created. It uses a file's ctime, because every file system records
/// the ctime, and copying a file never preserves it.
pub(crate) fn data_time() -> Option<i64> {
    std::fs::metadata(KV_FORMAT).ok().map(|file| file.ctime())
}

/// Returns whether this manager's kv data directory has been replaced since the daemon last recorded it in the history.
pub(crate) fn is_replaced(own: Ipv4Addr) -> Result<bool> {
    Ok(load()?.data.get(&own).is_some_and(|then| data_time() != Some(*then)))
}

pub(crate) fn load() -> Result<History> {
    Ok(files::read(&path())?.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
}

pub(crate) fn save(history: &History) -> Result<()> {
    files::write(&path(), &serde_json::to_string(history)?)
}

fn path() -> String {
    format!("{RUN}/history.json")
}

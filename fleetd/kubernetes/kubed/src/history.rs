//! Stores a [`History`] in files. Like the programs' units, the files are in [`RUN`], so kubed notices a restore even
//! if it was not running at the time.

use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;

use anyhow::Result;
use kube_core::state::History;

use crate::files::{self, RUN};

/// A file that kvd writes once for each data directory.
const KV_FORMAT: &str = "/var/lib/kv/member/format";

/// Returns when this machine's kv data directory was created. It uses the ctime, which every file system has and no
/// copy preserves.
pub(crate) fn data_time() -> Option<i64> {
    std::fs::metadata(KV_FORMAT).ok().map(|file| file.ctime())
}

/// Whether the kv of this manager has new data that the daemon has yet to act on.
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

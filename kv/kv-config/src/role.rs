//! Decides whether the process runs as a member or as a v2 proxy. As in etcd, the contents of the data directory
//! override the flags.

use std::path::{Path, PathBuf};

use crate::Config;

/// Returns whether this process is a proxy.
pub fn is_proxy(config: &Config) -> bool {
    !is_member(&config.data_dir) && (config.proxy.proxy != "off" || proxy_file(config).exists())
}

/// Returns whether a member has stored its identity in this data directory.
pub(crate) fn is_member(data_dir: &Path) -> bool {
    identity_file(&data_dir.join("member")).exists()
}

/// Returns the path of the file in which a member stores its own ID and its cluster's ID.
pub fn identity_file(member_dir: &Path) -> PathBuf {
    member_dir.join("identity.json")
}

/// Returns where a proxy stores the members' peer URLs.
pub fn proxy_file(config: &Config) -> PathBuf {
    config.data_dir.join("proxy").join("cluster")
}

//! Where Debian's packages are downloaded from.
//!
//! The crate `images` includes this file by its path: with a dependency, every first build would wait for an ssh client.

const MIRROR: &str = "https://deb.debian.org/debian";
pub(super) const MIRROR_VARIABLE: &str = "RMACHINE_DEBIAN_MIRROR";
/// Debian's snapshot archive, which has each file under its SHA-1.
const SNAPSHOTS: &str = "https://snapshot.debian.org/file";

/// Returns the archive that the user has named, or the default.
pub(super) fn mirror() -> String {
    std::env::var(MIRROR_VARIABLE).ok().filter(|it| !it.is_empty()).unwrap_or_else(|| MIRROR.to_owned())
}

/// Returns the default URL of the security archive.
#[allow(dead_code, reason = "only `images` uses it")]
pub(super) fn security_archive() -> String {
    format!("{MIRROR}-security")
}

/// Returns the URL of a file that mirrors may have dropped.
#[allow(dead_code, reason = "`images` does not use it")]
pub(super) fn snapshot(sha1: &str) -> String {
    format!("{SNAPSHOTS}/{sha1}")
}

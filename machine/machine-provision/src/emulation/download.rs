//! The URLs from which Debian's packages are downloaded.
//!
//! The crate `images` includes this file by its path. If `images` depended on this crate instead, every first build
//! would have to compile an ssh client.

const MIRROR: &str = "https://deb.debian.org/debian";
pub(super) const MIRROR_VARIABLE: &str = "RMACHINE_DEBIAN_MIRROR";
/// Debian's snapshot archive, which has each file under its SHA-1.
const SNAPSHOTS: &str = "https://snapshot.debian.org/file";

/// Returns the URL of the Debian mirror that the user has configured, or of the default mirror.
pub(super) fn mirror() -> String {
    std::env::var(MIRROR_VARIABLE).ok().filter(|it| !it.is_empty()).unwrap_or_else(|| MIRROR.to_owned())
}

/// Returns the default URL of the security archive.
#[allow(dead_code, reason = "only `images` uses it")]
pub(super) fn security_archive() -> String {
    format!("{MIRROR}-security")
}

/// Returns a file's URL in Debian's snapshot archive. That URL still works after the mirrors have dropped the file.
#[allow(dead_code, reason = "`images` does not use it")]
pub(super) fn snapshot(sha1: &str) -> String {
    format!("{SNAPSHOTS}/{sha1}")
}

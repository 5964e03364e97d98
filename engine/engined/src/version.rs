//! The versions and build information that the engine reports.

use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine_core::timestamp;

/// The engine version that clients see. It names the Docker release whose API the engine serves, because clients enable
/// features by version. The suffix after `+` is a single word, because monitoring programs cannot parse any other
/// suffix.
pub(crate) const ENGINE: &str = "28.2.2+rmachine";
/// The text of `engined --version`.
pub(crate) const PRODUCT: &str = concat!(env!("CARGO_PKG_VERSION"), ", serves Docker API 1.24 to 1.50");
/// Go's name for this CPU architecture.
pub(crate) const ARCH: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

static SOURCE: OnceLock<(Option<&str>, Option<&str>)> = OnceLock::new();

/// Records the commit that the program was built from, and the commit's date in seconds since 1970. `main` passes these
/// values in, so that this library need not be recompiled at each commit.
pub fn built_from(commit: Option<&'static str>, seconds: Option<&'static str>) {
    SOURCE.get_or_init(|| (commit, seconds));
}

/// Returns the output of `--version` when the program is invoked as dockerd, in the format that scripts parse.
pub(crate) fn of_dockerd() -> String {
    format!("Docker version {ENGINE}, build {}", commit())
}

/// Returns the commit that the program was built from, which is unknown after a plain `cargo build`.
pub(crate) fn commit() -> &'static str {
    SOURCE.get().and_then(|(commit, _)| *commit).unwrap_or("unknown")
}

/// Returns the build time in RFC 3339. To keep builds reproducible, this is the commit's date. If the commit is
/// unknown, the timestamp of the program's file is used instead.
pub(crate) fn build_time() -> String {
    let named = SOURCE.get().and_then(|(_, seconds)| (*seconds)?.parse().ok());
    let since = named.map(Duration::from_secs).or_else(|| file_time()?.duration_since(UNIX_EPOCH).ok());
    let nanos = since.and_then(|time| i64::try_from(time.as_nanos()).ok()).unwrap_or_default();
    if nanos == 0 { String::new() } else { timestamp::rfc3339_padded(nanos).replace('Z', "+00:00") }
}

fn file_time() -> Option<SystemTime> {
    std::fs::metadata("/proc/self/exe").ok()?.modified().ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_build_has_a_date_of_its_own() {
        let text = super::build_time();
        assert!(text.ends_with("+00:00") && text.as_str() > "2024-", "{text}");
    }
}

//! What the engine says it is.

use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine_core::timestamp;

/// The version clients see. They gate features on it, so it names the Docker release whose API is served; monitoring
/// programs read it too, and know no more than one word after the plus.
pub(crate) const ENGINE: &str = "28.2.2+rmachine";
/// For `engined --version`.
pub(crate) const PRODUCT: &str = concat!(env!("CARGO_PKG_VERSION"), ", serves Docker API 1.24 to 1.50");
/// The architecture in Go's words.
pub(crate) const ARCH: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

static SOURCE: OnceLock<(Option<&str>, Option<&str>)> = OnceLock::new();

/// Names the commit that the program was built from, and its date in seconds since 1970. `main` passes them in: compiled
/// into this library, each commit would rebuild it.
pub fn built_from(commit: Option<&'static str>, seconds: Option<&'static str>) {
    SOURCE.get_or_init(|| (commit, seconds));
}

/// What `--version` prints under dockerd's name, in the form that scripts parse.
pub(crate) fn of_dockerd() -> String {
    format!("Docker version {ENGINE}, build {}", commit())
}

/// The commit this was built from. A plain `cargo build` does not say.
pub(crate) fn commit() -> &'static str {
    SOURCE.get().and_then(|(commit, _)| *commit).unwrap_or("unknown")
}

/// When this was built, as RFC 3339: the date of the commit, so that the same source gives the same bytes.
/// Where the build named none, it is the program file's own.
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

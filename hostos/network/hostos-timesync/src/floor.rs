//! Provides a lower bound for the clock at boot. The bound is the later of the image's build time and the last known
//! good time.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The file with the release's date, in seconds since 1970.
const BUILD_DATE: &str = "/usr/lib/build-date";

/// The file whose modification time is the last known good time, as with systemd-timesyncd.
const KEPT: &str = "/var/lib/systemd/timesync/clock";

/// When the image was built. A server that reports an earlier time is wrong.
#[must_use]
pub fn build_date() -> SystemTime {
    read_date(Path::new(BUILD_DATE))
}

/// Returns the lower bound for the clock at boot. A time server may override it, because the clock may have been fast
/// during the last run.
#[must_use]
pub fn floor() -> SystemTime {
    floor_of(Path::new(BUILD_DATE), Path::new(KEPT))
}

fn read_date(path: &Path) -> SystemTime {
    let text = fs::read_to_string(path).unwrap_or_default();
    UNIX_EPOCH + Duration::from_secs(text.trim().parse().unwrap_or(0))
}

fn floor_of(build_date: &Path, kept: &Path) -> SystemTime {
    let built = read_date(build_date);
    let kept = kept.metadata().and_then(|meta| meta.modified()).unwrap_or(built);
    // A stored time decades after the build must be wrong. As a lower bound, it would make the machine reject the real
    // time.
    let sane = kept < built + Duration::from_secs(30 * 365 * 86_400);
    if sane { built.max(kept) } else { built }
}

/// Stores the current time as the lower bound for the clock at the next boot. A failure is harmless, because only this
/// update is lost.
pub fn keep_floor() {
    keep(Path::new(KEPT));
}

fn keep(path: &Path) {
    let kept = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| {
        let file = fs::OpenOptions::new().create(true).append(true).open(path)?;
        file.set_modified(SystemTime::now())
    });
    if let Err(error) = kept {
        tracing::debug!(%error, "the time is not kept for the next boot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_of_build_and_memory_counts_if_it_can_be() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let build = dir.path().join("build");
        let kept = dir.path().join("var/clock");
        assert_eq!(floor_of(&build, &kept), UNIX_EPOCH);
        fs::write(&build, "1790000000\n").expect("written");
        let built = UNIX_EPOCH + Duration::from_secs(1_790_000_000);
        assert_eq!(floor_of(&build, &kept), built);
        keep(&kept);
        let file = fs::File::options().append(true).open(&kept).expect("it was kept");
        let set = |seconds| file.set_modified(built + Duration::from_secs(seconds)).expect("it is set");
        set(1000);
        assert_eq!(floor_of(&build, &kept), built + Duration::from_secs(1000));
        set(50 * 365 * 86_400);
        assert_eq!(floor_of(&build, &kept), built);
    }
}

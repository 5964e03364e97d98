//! The name of this workstation's time zone. `TZ` does not count: a local Docker's containers would not see it either.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the zone that `localtime` in `etc` links to. If that file is a copy, returns the zone that `timezone` names.
pub(super) fn name(etc: &Path) -> Option<String> {
    let link = etc.join("localtime");
    let of_path = |path: PathBuf| Some(path.to_str()?.rsplit_once("zoneinfo/")?.1.to_owned());
    let linked = [fs::read_link(&link), link.canonicalize()].into_iter().flatten().find_map(of_path);
    let name = linked.or_else(|| fs::read_to_string(etc.join("timezone")).ok())?;
    let name = name.split_whitespace().next()?;
    Some(name.trim_start_matches("posix/").trim_start_matches("right/").to_owned())
}

#[test]
fn the_link_counts_before_the_text() {
    let etc = tempfile::tempdir().unwrap();
    assert_eq!(name(etc.path()), None);
    fs::write(etc.path().join("timezone"), "Asia/Tokyo\n").unwrap();
    assert_eq!(name(etc.path()).unwrap(), "Asia/Tokyo");
    std::os::unix::fs::symlink("../share/zoneinfo/posix/Europe/Berlin", etc.path().join("localtime"))
        .unwrap();
    assert_eq!(name(etc.path()).unwrap(), "Europe/Berlin");
}

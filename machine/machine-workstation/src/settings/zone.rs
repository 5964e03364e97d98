//! Finds the name of this workstation's time zone. `TZ` does not count, because a local Docker's containers would not
//! see it either.

use std::fs;
use std::path::{Path, PathBuf};

/// The areas of the time zone database, which are directories below `zoneinfo`.
const AREAS: [&str; 10] = [
    "Etc",
    "Africa",
    "America",
    "Antarctica",
    "Asia",
    "Atlantic",
    "Australia",
    "Europe",
    "Indian",
    "Pacific",
];

/// Returns the name of the time zone of the system at `root`, or `None` if the zone cannot be identified.
///
/// If `/etc/localtime` is a link, its target names the zone. If it is a copy, it is compared with the installed zones.
/// `/etc/timezone` is the last resort, since libc ignores that file and it is often outdated.
pub(super) fn name(root: &Path) -> Option<String> {
    let localtime = root.join("etc/localtime");
    let zones = root.join("usr/share/zoneinfo");
    let of_path = |path: PathBuf| Some(path.to_str()?.rsplit_once("zoneinfo/")?.1.to_owned());
    if let Some(linked) =
        [fs::read_link(&localtime), localtime.canonicalize()].into_iter().flatten().find_map(of_path)
    {
        return Some(linked.trim_start_matches("posix/").trim_start_matches("right/").to_owned());
    }
    let text = fs::read_to_string(root.join("etc/timezone")).unwrap_or_default();
    let written = text.split_whitespace().next().map(str::to_owned);
    let Ok(copy) = fs::read(&localtime) else { return written.or_else(|| Some("UTC".to_owned())) };
    let candidates = written.iter().map(|name| zones.join(name));
    let mut candidates = candidates.chain(AREAS.iter().flat_map(|area| files_below(&zones.join(area))));
    candidates.find(|zone| fs::read(zone).is_ok_and(|data| data == copy)).and_then(of_path).or(written)
}

/// Returns the regular files in a directory and its subdirectories. Links are left out, because they are aliases.
fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => files.extend(files_below(&entry.path())),
            Ok(kind) if kind.is_file() => files.push(entry.path()),
            _ => {}
        }
    }
    files.sort();
    files
}

#[test]
fn a_link_and_a_copy_count_before_the_text() {
    let root = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    write("usr/share/zoneinfo/America/Indiana/Knox", "Knox's rules");
    assert_eq!(name(root.path()).unwrap(), "UTC");
    write("etc/localtime", "unknown rules");
    assert_eq!(name(root.path()), None);
    write("etc/timezone", "Asia/Tokyo\n");
    assert_eq!(name(root.path()).unwrap(), "Asia/Tokyo");
    write("etc/localtime", "Knox's rules");
    assert_eq!(name(root.path()).unwrap(), "America/Indiana/Knox");
    let localtime = root.path().join("etc/localtime");
    fs::remove_file(&localtime).unwrap();
    std::os::unix::fs::symlink("../share/zoneinfo/posix/Europe/Berlin", localtime).unwrap();
    assert_eq!(name(root.path()).unwrap(), "Europe/Berlin");
}

//! Gives the machine the workstation's time zone, unless a config or `timedatectl` has chosen one.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::Path;

use replace_file::Durability;

/// The file in `/etc` with the last time zone from the workstation. If the machine's zone differs, a user chose it.
const INHERITED: &str = "timezone.workstation";
/// The directory of time zones, relative to `/etc`.
const ZONES: &str = "../usr/share/zoneinfo";

pub(super) fn follow(etc: &Path, zone: &str) -> io::Result<()> {
    let zone = if zone == "Etc/UTC" { "UTC" } else { zone };
    let link = etc.join("localtime");
    let has_zone = |name: &str| fs::read_link(&link).is_ok_and(|it| it == Path::new(ZONES).join(name));
    let read = |file: &str| fs::read_to_string(etc.join(file)).unwrap_or_default();
    // The default zone has a link to `UTC`, but `Etc/UTC` in /etc/timezone. If a config or `timedatectl` chose UTC, the
    // link and the file have the same name.
    let is_inherited =
        if has_zone("UTC") { read("timezone") == "Etc/UTC\n" } else { has_zone(&read(INHERITED)) };
    if has_zone(zone) || !is_inherited {
        return Ok(());
    }
    let target = Path::new(ZONES).join(zone);
    if zone.starts_with('/') || zone.contains('.') || !etc.join(&target).is_file() {
        return Err(io::Error::new(
            ErrorKind::NotFound,
            "see `timedatectl list-timezones` for the known ones",
        ));
    }
    // In this order, an interruption never leaves a name that contradicts the link.
    fs::remove_file(etc.join("timezone"))?;
    fs::remove_file(&link)?;
    replace_file::replace(&etc.join(INHERITED), zone, 0o644, Durability::OldOrNew)?;
    if zone != "UTC" {
        symlink(target, &link)?;
    }
    hostos_timesync::keep_zone(etc)
}

#[test]
fn the_zone_follows_the_workstation_until_the_machine_has_its_own() {
    let root = tempfile::tempdir().unwrap();
    let etc = root.path().join("etc");
    fs::create_dir(&etc).unwrap();
    fs::create_dir_all(etc.join(ZONES)).unwrap();
    for zone in ["UTC", "Japan", "Cuba"] {
        fs::write(etc.join(ZONES).join(zone), zone).unwrap();
    }
    hostos_timesync::keep_zone(&etc).unwrap();
    let after = |zone| {
        follow(&etc, zone).unwrap();
        ["timezone", "localtime"].map(|file| fs::read_to_string(etc.join(file)).unwrap()).concat()
    };
    assert_eq!(["Japan", "Cuba", "Etc/UTC"].map(after), ["Japan\nJapan", "Cuba\nCuba", "Etc/UTC\nUTC"]);
    for unknown in ["Mars", "../zoneinfo/Cuba", ""] {
        follow(&etc, unknown).unwrap_err();
    }
    for own in ["UTC", "Cuba"] {
        fs::remove_file(etc.join("localtime")).unwrap();
        symlink(Path::new(ZONES).join(own), etc.join("localtime")).unwrap();
        fs::remove_file(etc.join("timezone")).unwrap();
        hostos_timesync::keep_zone(&etc).unwrap();
        assert_eq!(after("Japan"), format!("{own}\n{own}"));
    }
}

//! Provides the machine's time zone files, for programs that read them and for containers that mount them.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Creates `localtime` and `timezone` in `etc`, unless a config has provided them. `localtime` links to UTC in
/// `/usr/share/zoneinfo`, and `timezone` holds the zone's name.
///
/// # Errors
/// Fails if either file cannot be written.
pub fn keep_zone(etc: &Path) -> io::Result<()> {
    let link = etc.join("localtime");
    let text = etc.join("timezone");
    let is_chosen = fs::symlink_metadata(&link).is_ok();
    if !is_chosen {
        symlink("../usr/share/zoneinfo/UTC", &link)?;
    }
    if fs::symlink_metadata(&text).is_err() {
        let target = fs::read_link(&link).unwrap_or_default();
        let name = target.to_str().and_then(|target| target.split_once("zoneinfo/")).map(|(_, name)| name);
        // Only the default has a name that differs from its link, which tells it from a config's UTC.
        let name = match name {
            Some(name) if is_chosen && !name.is_empty() => name,
            _ => "Etc/UTC",
        };
        fs::write(text, format!("{name}\n"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_has_a_zone_and_a_chosen_one_stays() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        keep_zone(dir.path()).unwrap();
        assert_eq!(
            fs::read_link(dir.path().join("localtime")).unwrap(),
            Path::new("../usr/share/zoneinfo/UTC")
        );
        assert_eq!(read("timezone"), "Etc/UTC\n");

        fs::remove_file(dir.path().join("localtime")).unwrap();
        fs::remove_file(dir.path().join("timezone")).unwrap();
        symlink("/usr/share/zoneinfo/America/New_York", dir.path().join("localtime")).unwrap();
        keep_zone(dir.path()).unwrap();
        assert_eq!(read("timezone"), "America/New_York\n");
        fs::write(dir.path().join("timezone"), "Europe/Berlin\n").unwrap();
        keep_zone(dir.path()).unwrap();
        assert_eq!(read("timezone"), "Europe/Berlin\n");
    }
}

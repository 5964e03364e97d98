//! Finds block devices by the names that configs and unit files use, and identifies their contents.
//!
//! Names below `/dev/disk/by-*` are derived from the disks themselves, so they resolve correctly even before PID 1 has
//! created or updated the links. Only [`erase`] writes to a device.

mod blank;
pub mod gpt;
mod names;
mod partition;
mod probe;

use std::fs;
use std::path::{Path, PathBuf};

pub use blank::{erase, is_blank};
pub use names::links_of;
pub use partition::{PartitionTable, disk_of, partition_table};
pub use probe::{Found, probe};

/// Finds a device that is currently present. `name` is a path, or a tag as in fstab, such as `LABEL=data`. The path may
/// be below `/dev/disk/by-label`, `by-uuid`, `by-partlabel`, `by-partuuid`, `by-id` or `by-path`.
#[must_use]
pub fn find(name: &str) -> Option<PathBuf> {
    let link = || name.strip_prefix("/dev/disk/by-")?.split_once('/').map(|(by, it)| (by, unescape(it)));
    let Some((by, wanted)) = tag(name).or_else(link) else {
        return Path::new(name).exists().then(|| name.into());
    };
    let found = block_devices().into_iter().find(|device| answers_to(device, by, &wanted));
    // Fall back to a link that another program created, except for labels and UUIDs, whose links may be out of date.
    let is_content = matches!(by, "label" | "uuid" | "partlabel" | "partuuid");
    if is_content { found } else { found.or_else(|| fs::canonicalize(name).ok()) }
}

/// Returns whether a name refers to a block device, rather than to a file or a remote directory.
#[must_use]
pub fn is_device_name(name: &str) -> bool {
    name.starts_with("/dev/") || tag(name).is_some()
}

/// Parses a tag such as `LABEL=data`. The value may be quoted.
fn tag(name: &str) -> Option<(&'static str, String)> {
    let (key, value) = name.split_once('=')?;
    let by = match key {
        "LABEL" => "label",
        "UUID" => "uuid",
        "PARTLABEL" => "partlabel",
        "PARTUUID" => "partuuid",
        "ID" => "id",
        _ => return None,
    };
    Some((by, value.trim_matches('"').to_owned()))
}

/// Every disk and partition, in a fixed order.
fn block_devices() -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir("/sys/class/block") else { return Vec::new() };
    let mut names: Vec<_> = entries.filter_map(Result::ok).map(|entry| entry.file_name()).collect();
    names.sort();
    names.into_iter().map(|name| Path::new("/dev").join(name)).filter(|it| may_be_examined(it)).collect()
}

/// DRBD's devices are left alone, as udev does. A read blocks for as long as such a device is suspended, and an open
/// device cannot be demoted.
fn may_be_examined(device: &Path) -> bool {
    !device.to_string_lossy().starts_with("/dev/drbd")
}

fn answers_to(device: &Path, by: &str, wanted: &str) -> bool {
    match by {
        "label" => probe(device).is_ok_and(|found| !found.label.is_empty() && found.label == wanted),
        "uuid" => {
            probe(device).is_ok_and(|found| !found.uuid.is_empty() && found.uuid.eq_ignore_ascii_case(wanted))
        }
        "partlabel" => property(device, "PARTNAME").is_some_and(|label| label == wanted),
        "partuuid" => property(device, "PARTUUID")
            .or_else(|| partition::uuid_of(device))
            .is_some_and(|uuid| uuid.eq_ignore_ascii_case(wanted)),
        "id" | "path" => names::hardware_links(device).contains(&format!("by-{by}/{wanted}")),
        _ => false,
    }
}

/// Returns a device's directory in sysfs.
fn sys(device: &Path) -> PathBuf {
    Path::new("/sys/class/block").join(device.file_name().unwrap_or_default())
}

/// Reads one property from the kernel's description of a device.
fn property(device: &Path, key: &str) -> Option<String> {
    let text = fs::read_to_string(sys(device).join("uevent")).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=').map(str::to_owned))
}

/// Decodes the `\xNN` escapes that udev uses for bytes that a file name cannot contain.
fn unescape(name: &str) -> String {
    let mut parts = name.split("\\x");
    let mut text = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                text.push(byte);
                text.extend_from_slice(&part.as_bytes()[2..]);
            }
            None => {
                text.extend_from_slice(b"\\x");
                text.extend_from_slice(part.as_bytes());
            }
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unescaped_as_udev_escapes_them() {
        assert_eq!(unescape(r"my\x20disk"), "my disk");
        assert_eq!(unescape(r"gr\xc3\xb6\xc3\x9fe"), "größe");
        assert_eq!(unescape(r"a\xyz"), r"a\xyz");
        assert_eq!(unescape("plain"), "plain");
    }

    #[test]
    fn tags_and_paths_are_distinguished_from_other_sources() {
        assert_eq!(tag("LABEL=\"my data\""), Some(("label", "my data".to_owned())));
        assert_eq!(tag("server:/export=1"), None);
        for name in ["/dev/vdb", "/dev/disk/by-label/a", "UUID=12AB-34CD", "PARTLABEL=x"] {
            assert!(is_device_name(name), "{name}");
        }
        for name in ["tmpfs", "/var/image", "host:/dev/x", "none", "//server/share"] {
            assert!(!is_device_name(name), "{name}");
        }
    }

    #[test]
    fn a_path_that_is_there_is_itself_and_a_label_that_nothing_has_is_nothing() {
        assert_eq!(find("/dev/null"), Some("/dev/null".into()));
        assert_eq!(find("/dev/disk/by-label/nothing-has-this"), None);
        assert_eq!(find("LABEL=nothing-has-this"), None);
        assert_eq!(find("/dev/disk/by-moon/x"), None);
    }
}

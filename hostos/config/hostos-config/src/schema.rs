//! Records which minor version introduced each key. As in Ignition, a config is read with the schema of its own
//! version, so later keys count as unknown.

/// The newest supported minor version of spec 3.
pub(crate) const NEWEST_MINOR: u32 = 6;

/// The setuid, setgid and sticky bits of a mode. `SPECIAL_BITS_SINCE` is the first minor version of the spec that
/// applies them.
pub(crate) const SPECIAL_BITS: i64 = 0o7000;
pub(crate) const SPECIAL_BITS_SINCE: u32 = 6;

/// The keys that were added after spec 3.0. Each entry has the enclosing type, the key, and the minor version that
/// added the key. Unlisted keys exist in all versions.
const SINCE: &[(&str, &str, u32)] = &[
    ("Ignition", "proxy", 1),
    ("Resource", "httpHeaders", 1),
    ("Filesystem", "mountOptions", 1),
    ("Storage", "luks", 2),
    ("Partition", "resize", 2),
    ("PasswdUser", "shouldExist", 2),
    ("PasswdGroup", "shouldExist", 2),
    ("Config", "kernelArguments", 3),
    ("Luks", "discard", 4),
    ("Luks", "openOptions", 4),
    ("Tang", "advertisement", 4),
    ("Luks", "cex", 5),
];

/// Whether spec `3.minor` defines `key` for the type `type_name` at `path`.
pub(crate) fn knows(minor: u32, type_name: &str, key: &str, path: &str) -> bool {
    since(type_name, key, path) <= minor
}

/// Returns the first minor version that has the key.
pub(crate) fn since(type_name: &str, key: &str, path: &str) -> u32 {
    let of_a_file = !path.starts_with("$.ignition");
    if type_name == "Resource" && key == "compression" {
        return u32::from(!of_a_file);
    }
    SINCE.iter().find(|(of, listed, _)| *of == type_name && *listed == key).map_or(0, |(_, _, minor)| *minor)
}

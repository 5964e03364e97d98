//! The keys of a Butane config, and the versions that have them.
//!
//! Each Butane version translates to an Ignition spec `3.N`, and is identified here by that minor number `N`.

use Kind::{Bool, Integer, List, Mode, Object, Resource, Sugar, Text};

/// Each supported Butane variant and version, with its minor version of the Ignition spec.
pub(super) const VERSIONS: &[(&str, &str, u32)] = &[
    ("fcos", "1.0.0", 0),
    ("fcos", "1.1.0", 1),
    ("fcos", "1.2.0", 2),
    ("fcos", "1.3.0", 2),
    ("fcos", "1.4.0", 3),
    ("fcos", "1.5.0", 4),
    ("fcos", "1.6.0", 5),
    ("fcos", "1.7.0", 6),
    ("flatcar", "1.0.0", 3),
    ("flatcar", "1.1.0", 4),
];

/// A key, the kind of its value, and the first minor version that has the key.
pub(super) type Field = (&'static str, Kind, u32);

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Text,
    Bool,
    Integer,
    Mode,
    Object(&'static [Field]),
    /// An object with the fields of [`RESOURCE`].
    Resource,
    List(&'static Kind),
    /// A shorthand that Ignition lacks. It is expanded after the other keys are translated.
    Sugar,
}

const TEXTS: Kind = List(&Text);

pub(super) const CONFIG: &[Field] = &[
    ("variant", Sugar, 0),
    ("version", Sugar, 0),
    ("boot_device", Sugar, 0),
    ("grub", Sugar, 0),
    ("ignition", Object(IGNITION), 0),
    ("kernel_arguments", Object(&[("should_exist", TEXTS, 0), ("should_not_exist", TEXTS, 0)]), 3),
    ("passwd", Object(&[("users", List(&Object(USER)), 0), ("groups", List(&Object(GROUP)), 0)]), 0),
    ("storage", Object(STORAGE), 0),
    ("systemd", Object(&[("units", List(&Object(UNIT)), 0)]), 0),
];

const IGNITION: &[Field] = &[
    ("config", Object(&[("merge", List(&Resource), 0), ("replace", Resource, 0)]), 0),
    ("proxy", Object(&[("http_proxy", Text, 0), ("https_proxy", Text, 0), ("no_proxy", TEXTS, 0)]), 1),
    ("security", Object(&[("tls", Object(&[("certificate_authorities", List(&Resource), 0)]), 0)]), 0),
    ("timeouts", Object(&[("http_response_headers", Integer, 0), ("http_total", Integer, 0)]), 0),
];

pub(super) const RESOURCE: &[Field] = &[
    ("source", Text, 0),
    ("inline", Sugar, 0),
    ("local", Sugar, 1),
    ("compression", Text, 0),
    ("http_headers", List(&Object(&[("name", Text, 0), ("value", Text, 0)])), 1),
    ("verification", Object(&[("hash", Text, 0)]), 0),
];

const USER: &[Field] = &[
    ("name", Text, 0),
    ("password_hash", Text, 0),
    ("ssh_authorized_keys", TEXTS, 0),
    ("ssh_authorized_keys_local", Sugar, 4),
    ("uid", Integer, 0),
    ("gecos", Text, 0),
    ("home_dir", Text, 0),
    ("no_create_home", Bool, 0),
    ("primary_group", Text, 0),
    ("groups", TEXTS, 0),
    ("no_user_group", Bool, 0),
    ("no_log_init", Bool, 0),
    ("shell", Text, 0),
    ("should_exist", Bool, 2),
    ("system", Bool, 0),
];

const GROUP: &[Field] = &[
    ("name", Text, 0),
    ("gid", Integer, 0),
    ("password_hash", Text, 0),
    ("should_exist", Bool, 2),
    ("system", Bool, 0),
];

const UNIT: &[Field] = &[
    ("name", Text, 0),
    ("enabled", Bool, 0),
    ("mask", Bool, 0),
    ("contents", Text, 0),
    ("contents_local", Sugar, 4),
    ("dropins", List(&Object(&[("name", Text, 0), ("contents", Text, 0), ("contents_local", Sugar, 4)])), 0),
];

const STORAGE: &[Field] = &[
    ("directories", List(&Object(DIRECTORY)), 0),
    ("disks", List(&Object(DISK)), 0),
    ("files", List(&Object(FILE)), 0),
    ("filesystems", List(&Object(FILESYSTEM)), 0),
    ("links", List(&Object(LINK)), 0),
    ("luks", Sugar, 0),
    ("raid", List(&Object(RAID)), 0),
    ("trees", Sugar, 1),
];

pub(super) const OWNER: Kind = Object(&[("id", Integer, 0), ("name", Text, 0)]);

const DIRECTORY: &[Field] =
    &[("path", Text, 0), ("overwrite", Bool, 0), ("user", OWNER, 0), ("group", OWNER, 0), ("mode", Mode, 0)];

const FILE: &[Field] = &[
    ("path", Text, 0),
    ("overwrite", Bool, 0),
    ("user", OWNER, 0),
    ("group", OWNER, 0),
    ("mode", Mode, 0),
    ("contents", Resource, 0),
    ("append", List(&Resource), 0),
];

const LINK: &[Field] = &[
    ("path", Text, 0),
    ("overwrite", Bool, 0),
    ("user", OWNER, 0),
    ("group", OWNER, 0),
    ("target", Text, 0),
    ("hard", Bool, 0),
];

pub(super) const TREE: &[Field] = &[
    ("local", Sugar, 0),
    ("path", Sugar, 0),
    ("user", Sugar, 6),
    ("group", Sugar, 6),
    ("file_mode", Sugar, 6),
    ("dir_mode", Sugar, 6),
];

const DISK: &[Field] =
    &[("device", Text, 0), ("wipe_table", Bool, 0), ("partitions", List(&Object(PARTITION)), 0)];

const PARTITION: &[Field] = &[
    ("label", Text, 0),
    ("number", Integer, 0),
    ("size_mib", Integer, 0),
    ("start_mib", Integer, 0),
    ("type_guid", Text, 0),
    ("guid", Text, 0),
    ("wipe_partition_entry", Bool, 0),
    ("should_exist", Bool, 0),
    ("resize", Bool, 2),
];

const FILESYSTEM: &[Field] = &[
    ("device", Text, 0),
    ("format", Text, 0),
    ("path", Text, 0),
    ("wipe_filesystem", Bool, 0),
    ("label", Text, 0),
    ("uuid", Text, 0),
    ("options", TEXTS, 0),
    ("mount_options", TEXTS, 1),
    ("with_mount_unit", Sugar, 1),
];

const RAID: &[Field] = &[
    ("name", Text, 0),
    ("level", Text, 0),
    ("devices", TEXTS, 0),
    ("spares", Integer, 0),
    ("options", TEXTS, 0),
];

/// Ignition's spelling of a key.
pub(super) fn camel_case(key: &str) -> String {
    let mut words = key.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for word in words {
        name += &if word == "mib" { "MiB".into() } else { word[..1].to_uppercase() + &word[1..] };
    }
    name
}

//! The Ignition config as Rust values: spec 3.6, into which every older 3.x config is translated.
//!
//! These types serialise to plain Ignition JSON. Unset values are omitted and the order of keys is fixed, so equal
//! configs give equal bytes. Nothing here checks a value; see [`crate::validate`].

mod disks;
mod files;
mod new;
mod passwd;
mod resource;

pub use disks::{Cex, Clevis, ClevisCustom, Disk, Filesystem, Luks, Partition, Raid, Tang};
pub use files::{Directory, File, Link, Owner, Storage};
pub use passwd::{Passwd, PasswdGroup, PasswdUser};
pub use resource::{HttpHeader, Resource, Verification};
use serde::{Deserialize, Serialize};

/// The spec version that is written out unless a config needs a newer one. Older machines can read this version too.
pub const VERSION: &str = "3.5.0";

/// The newest spec version. It has the same keys as [`VERSION`], and applies setuid, setgid and sticky bits.
pub const NEWEST_VERSION: &str = "3.6.0";

/// Declares a section in which every key is optional, and is omitted when unset.
macro_rules! section {
    ($($(#[$meta:meta])* pub struct $name:ident { $($(#[$field_meta:meta])* pub $field:ident: $type:ty,)* })*) => {
        $(
            $(#[$meta])*
            #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
            #[serde(default, rename_all = "camelCase")]
            pub struct $name {
                $(
                    $(#[$field_meta])*
                    #[serde(skip_serializing_if = "crate::types::is_unset")]
                    pub $field: $type,
                )*
            }
        )*
    };
}
pub(crate) use section;

/// Returns whether a value is its type's default, which is not serialised.
pub(crate) fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A whole config.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Config {
    /// The config's metadata: its version, referenced configs and fetch settings.
    pub ignition: Ignition,
    /// What the kernel command line must and must not hold.
    #[serde(skip_serializing_if = "is_unset")]
    pub kernel_arguments: KernelArguments,
    /// Users and groups.
    #[serde(skip_serializing_if = "is_unset")]
    pub passwd: Passwd,
    /// The disks, filesystems and files to create.
    #[serde(skip_serializing_if = "is_unset")]
    pub storage: Storage,
    /// The systemd units to configure.
    #[serde(skip_serializing_if = "is_unset")]
    pub systemd: Systemd,
}

/// A config's metadata and fetch settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Ignition {
    /// Other configs to fetch.
    #[serde(skip_serializing_if = "is_unset")]
    pub config: IgnitionConfig,
    /// The HTTP proxies for fetching.
    #[serde(skip_serializing_if = "is_unset")]
    pub proxy: Proxy,
    /// The TLS trust settings for fetching.
    #[serde(skip_serializing_if = "is_unset")]
    pub security: Security,
    /// The timeouts for fetching.
    #[serde(skip_serializing_if = "is_unset")]
    pub timeouts: Timeouts,
    /// Spec version; [`VERSION`] after parsing.
    pub version: String,
}

impl Default for Ignition {
    fn default() -> Self {
        Self {
            config: IgnitionConfig::default(),
            proxy: Proxy::default(),
            security: Security::default(),
            timeouts: Timeouts::default(),
            version: VERSION.into(),
        }
    }
}

section! {
    /// Other configs to fetch.
    pub struct IgnitionConfig {
        /// Configs merged over this one, in their order.
        pub merge: Vec<Resource>,
        /// A config that replaces this config.
        pub replace: Resource,
    }

    /// The HTTP proxies, which are used only while the config is applied.
    pub struct Proxy {
        /// The proxy for `http://` URLs.
        pub http_proxy: Option<String>,
        /// The proxy for `https://` URLs.
        pub https_proxy: Option<String>,
        /// The hosts, domains, addresses and networks that are reached without a proxy.
        pub no_proxy: Vec<String>,
    }

    /// The trust settings for fetching resources.
    pub struct Security {
        /// TLS settings.
        pub tls: Tls,
    }

    /// TLS settings.
    pub struct Tls {
        /// PEM bundles trusted besides the image's own.
        pub certificate_authorities: Vec<Resource>,
    }

    /// The timeouts for fetching, in seconds. 0 means no timeout.
    pub struct Timeouts {
        /// The timeout for a response's headers. The default is 10 seconds.
        pub http_response_headers: Option<i64>,
        /// The timeout for a whole fetch, including retries. Unset by default.
        pub http_total: Option<i64>,
    }

    /// What the kernel command line must and must not hold.
    pub struct KernelArguments {
        /// The kernel arguments to add if they are absent.
        pub should_exist: Vec<String>,
        /// The kernel arguments to remove if they are present.
        pub should_not_exist: Vec<String>,
    }

    /// The config's section for systemd units.
    pub struct Systemd {
        /// The units, whose names must be unique.
        pub units: Vec<Unit>,
    }

    /// A unit file, its drop-ins, and whether it starts.
    pub struct Unit {
        /// The text of the unit file. If unset, no file is written.
        pub contents: Option<String>,
        /// Drop-ins in `NAME.d`.
        pub dropins: Vec<Dropin>,
        /// Whether to enable or disable the unit. If unset, the image's presets decide.
        pub enabled: Option<bool>,
        /// Link the unit to `/dev/null`, or remove such a link.
        pub mask: Option<bool>,
        /// The unit's name, including its suffix.
        pub name: String,
    }

    /// A drop-in of a unit.
    pub struct Dropin {
        /// The text of the drop-in. If unset, no file is written.
        pub contents: Option<String>,
        /// The drop-in's file name, which ends in `.conf`.
        pub name: String,
    }
}

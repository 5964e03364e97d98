//! The settings of a task's container that Docker's swarm API has no fields for.
//!
//! A spec holds them as JSON in the sysctl [`KEY`]. A label would look more natural, but releases up to 0.5.0 would run
//! the task without the settings, and would let any user set them. Their engines refuse to start a container with an
//! unknown sysctl, and their managers accept it only from administrators. For the same reason, a setting that this
//! release does not know is an error.

use std::collections::BTreeMap;
use std::net::IpAddr;

use engine_api::host_config::DeviceMapping;
use serde::{Deserialize, Serialize};

use crate::{ContainerSpec, Labels, Plugin, PortConfig, is_zero};

/// The key in [`ContainerSpec::sysctls`].
pub const KEY: &str = "rmachine.container";

/// The container label that, with the value `true`, makes a task's network aliases resolve to the task itself inside its
/// container. It is not among the settings, because older nodes may ignore it.
pub const OWN_NAMES_LABEL: &str = "rmachine.own-names";

/// The entry at the top of an image of [`ContainerSettings::files`] or [`ContainerSettings::seeds`] that has the data.
pub const CONTENT: &str = "content";

/// Returns the plugin that a node reports if it applies the settings.
pub fn plugin() -> Plugin {
    Plugin { kind: "Container".to_owned(), name: KEY.to_owned() }
}

/// The settings. A field without a comment means the same as in a container's `HostConfig`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ContainerSettings {
    /// The host addresses of ports that are published in host mode, by [`port_key`].
    #[serde(skip_serializing_if = "is_zero")]
    pub port_addresses: BTreeMap<String, Vec<IpAddr>>,
    /// The ids of images, by the path at which the image's [`CONTENT`] is mounted read-only.
    #[serde(skip_serializing_if = "is_zero")]
    pub files: BTreeMap<String, String>,
    /// The ids of images, by the name of a volume that is created as a copy of the image's [`CONTENT`]. A volume that
    /// exists already is left alone.
    #[serde(skip_serializing_if = "is_zero")]
    pub seeds: BTreeMap<String, String>,
    /// The absolute paths of the configs and secrets that a task may change. Each task starts with the stored content.
    #[serde(skip_serializing_if = "is_zero")]
    pub writable_files: Vec<String>,
    /// The container's NIS domain name.
    #[serde(skip_serializing_if = "is_zero")]
    pub domainname: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub shm_size: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub tmpfs: Labels,
    #[serde(skip_serializing_if = "is_zero")]
    pub privileged: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub devices: Vec<DeviceMapping>,
    #[serde(skip_serializing_if = "is_zero")]
    pub device_cgroup_rules: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub security_opt: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub network_mode: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub pid_mode: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub ipc_mode: String,
    #[serde(rename = "UTSMode", skip_serializing_if = "is_zero")]
    pub uts_mode: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub userns_mode: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub cgroupns_mode: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub cgroup_parent: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub cpu_shares: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cpu_period: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cpu_quota: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub cpuset_cpus: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub blkio_weight: u16,
    #[serde(skip_serializing_if = "is_zero")]
    pub memory_reservation: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub oom_kill_disable: bool,
}

impl ContainerSettings {
    /// Reads a container's settings.
    ///
    /// # Errors
    /// Returns a message for the user if the JSON is invalid or has an unknown key.
    pub fn of(container: &ContainerSpec) -> Result<Self, String> {
        let Some(json) = container.sysctls.get(KEY) else { return Ok(Self::default()) };
        serde_json::from_str(json).map_err(|error| format!("{KEY} is not valid: {error}"))
    }

    /// Replaces a container's settings. Equal settings always give the same text.
    pub fn store(&self, container: &mut ContainerSpec) {
        if is_zero(self) {
            container.sysctls.remove(KEY);
        } else {
            let json = serde_json::to_string(self).expect("the settings have only text as map keys");
            container.sysctls.insert(KEY.to_owned(), json);
        }
    }

    /// Returns the ids of the images that a task may need, apart from the image that it runs.
    pub fn images(&self) -> impl Iterator<Item = &String> {
        self.files.values().chain(self.seeds.values())
    }
}

/// Returns a port's key in [`ContainerSettings::port_addresses`], such as `8080:80/tcp`.
pub fn port_key(port: &PortConfig) -> String {
    format!("{}:{}/{}", port.published_port, port.target_port, port.protocol)
}

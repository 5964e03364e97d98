//! The container that a task runs.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{ConfigReference, Labels, Nanos, SecretReference, is_zero};

/// The image and settings of a task's container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub image: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub labels: Labels,
    /// Replaces the image's entrypoint.
    #[serde(skip_serializing_if = "is_zero")]
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub args: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub hostname: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub env: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub dir: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub user: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub groups: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub privileges: Option<Privileges>,
    #[serde(skip_serializing_if = "is_zero")]
    pub init: Option<bool>,
    #[serde(skip_serializing_if = "is_zero")]
    pub stop_signal: String,
    #[serde(rename = "TTY", skip_serializing_if = "is_zero")]
    pub tty: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub open_stdin: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub read_only: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub mounts: Vec<Mount>,
    #[serde(skip_serializing_if = "is_zero")]
    pub stop_grace_period: Option<Nanos>,
    #[serde(skip_serializing_if = "is_zero")]
    pub healthcheck: Option<Healthcheck>,
    /// Lines of /etc/hosts: `IP NAME...`.
    #[serde(skip_serializing_if = "is_zero")]
    pub hosts: Vec<String>,
    #[serde(rename = "DNSConfig", skip_serializing_if = "is_zero")]
    pub dns_config: Option<DnsConfig>,
    #[serde(skip_serializing_if = "is_zero")]
    pub secrets: Vec<SecretReference>,
    #[serde(skip_serializing_if = "is_zero")]
    pub configs: Vec<ConfigReference>,
    #[serde(skip_serializing_if = "is_zero")]
    pub isolation: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub sysctls: Labels,
    #[serde(skip_serializing_if = "is_zero")]
    pub capability_add: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub capability_drop: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub ulimits: Vec<Ulimit>,
    #[serde(skip_serializing_if = "is_zero")]
    pub oom_score_adj: i64,
}

/// Security options.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Privileges {
    pub credential_spec: Option<Labels>,
    /// The SELinux context. It is stored and shown, but has no effect.
    #[serde(rename = "SELinuxContext")]
    pub selinux_context: Option<Value>,
    #[serde(skip_serializing_if = "is_zero")]
    pub seccomp: Option<SecurityProfile>,
    #[serde(skip_serializing_if = "is_zero")]
    pub app_armor: Option<SecurityProfile>,
    #[serde(skip_serializing_if = "is_zero")]
    pub no_new_privileges: bool,
}

/// A seccomp or AppArmor setting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecurityProfile {
    /// `default`, `unconfined`, `custom` or `disabled`.
    #[serde(skip_serializing_if = "is_zero")]
    pub mode: String,
    /// The profile, in base64.
    #[serde(skip_serializing_if = "is_zero")]
    pub profile: String,
}

keyword! {
    /// The type of a mount.
    MountType, "invalid MountType: {:?}": Bind = "bind", Volume = "volume", Tmpfs = "tmpfs", Image = "image"
}

/// A mount, in the shape of a container's `HostConfig.Mounts`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mount {
    #[serde(rename = "Type")]
    pub kind: MountType,
    #[serde(skip_serializing_if = "is_zero")]
    pub source: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub target: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub read_only: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub bind_options: Option<BindOptions>,
    #[serde(skip_serializing_if = "is_zero")]
    pub volume_options: Option<VolumeOptions>,
    #[serde(skip_serializing_if = "is_zero")]
    pub tmpfs_options: Option<TmpfsOptions>,
}

/// Options of a bind mount.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BindOptions {
    #[serde(skip_serializing_if = "is_zero")]
    pub propagation: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub non_recursive: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub create_mountpoint: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub read_only_non_recursive: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub read_only_force_recursive: bool,
}

/// Options of a volume, which each node creates for itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeOptions {
    #[serde(skip_serializing_if = "is_zero")]
    pub no_copy: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub labels: Labels,
    #[serde(skip_serializing_if = "is_zero")]
    pub subpath: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub driver_config: Option<Driver>,
}

/// Options of a tmpfs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TmpfsOptions {
    #[serde(skip_serializing_if = "is_zero")]
    pub size_bytes: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub mode: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub options: Vec<Vec<String>>,
}

/// A driver of logs, volumes, networks or templates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Driver {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub options: Labels,
}

/// A health check, in the same format as in Docker's container API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Healthcheck {
    #[serde(skip_serializing_if = "is_zero")]
    pub test: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub interval: Nanos,
    #[serde(skip_serializing_if = "is_zero")]
    pub timeout: Nanos,
    #[serde(skip_serializing_if = "is_zero")]
    pub start_period: Nanos,
    #[serde(skip_serializing_if = "is_zero")]
    pub start_interval: Nanos,
    #[serde(skip_serializing_if = "is_zero")]
    pub retries: i64,
}

/// Entries of resolv.conf.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DnsConfig {
    #[serde(skip_serializing_if = "is_zero")]
    pub nameservers: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub search: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub options: Vec<String>,
}

/// A resource limit of the process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ulimit {
    pub name: String,
    pub hard: i64,
    pub soft: i64,
}

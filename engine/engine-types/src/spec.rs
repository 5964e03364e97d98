//! The description of a container that a shim runs, in kernel terms.
//!
//! `engined` writes a [`Spec`] as `spec.json` into the container's state directory. By then, it has decided everything
//! that needs knowledge of images, networks or policy. The shim looks up only the user and the groups by name, because
//! they are defined inside the container's root.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The complete description of one container for its shim.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spec {
    /// The container's ID of 64 hexadecimal digits.
    pub id: String,
    pub rootfs: Rootfs,
    pub process: Process,
    pub hostname: String,
    pub domainname: String,
    pub namespaces: Namespaces,
    /// The user's mounts, set up in this order after the standard [`Mounts`].
    pub mounts: Vec<Mount>,
    /// Which standard mounts (`/proc`, `/dev`, `/sys` …) the root gets.
    pub standard_mounts: Mounts,
    /// Device nodes beyond the six standard ones.
    pub devices: Vec<Device>,
    pub masked_paths: Vec<String>,
    pub readonly_paths: Vec<String>,
    pub readonly_rootfs: bool,
    /// The sysctl values by name, such as `net.ipv4.ip_forward`. They are written through a private procfs.
    pub sysctl: BTreeMap<String, String>,
    pub cgroup: Cgroup,
    pub log: Log,
    /// Put a tiny init in front of the program as process 1.
    pub init: bool,
    /// How the root mount propagates: `private` (default), `slave`, `shared`.
    pub root_propagation: Propagation,
    /// Whether stdin is open, and when it closes.
    pub stdin: Stdin,
}

/// The process of a container or of an exec session.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    pub args: Vec<String>,
    /// The environment as ordered `KEY=value` entries. If `HOME` is absent, it is taken from the container's passwd
    /// file.
    pub env: Vec<String>,
    /// The working directory; empty means `/`. It is created if missing, except for an exec session.
    pub cwd: String,
    /// Docker's `--user`: empty, `name`, `uid`, `name:group`, `uid:gid`.
    pub user: String,
    /// Docker's `--group-add`: names or numbers.
    pub groups: Vec<String>,
    pub tty: bool,
    /// The terminal's rows and columns, if known at the start.
    pub console_size: Option<(u16, u16)>,
    /// Capability names, such as `CAP_CHOWN` or `CHOWN`. They always form the bounding set. As in Docker, they are
    /// permitted and effective only for root.
    pub capabilities: Vec<String>,
    pub no_new_privileges: bool,
    pub rlimits: Vec<Rlimit>,
    pub oom_score_adj: Option<i32>,
    /// A classic BPF program, one instruction per number:
    /// `code << 48 | jt << 40 | jf << 32 | k`. Empty means unconfined.
    pub seccomp: Vec<u64>,
    /// The name of an AppArmor profile. The shim does not apply it.
    pub apparmor: Option<String>,
}

/// Where the root file system comes from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Rootfs {
    /// An overlay, mounted in the container's mount namespace only.
    Overlay {
        /// The read-only layers, topmost first.
        lower: Vec<PathBuf>,
        upper: PathBuf,
        work: PathBuf,
        /// Skip syncing: only for containers whose upper layer is thrown away.
        #[serde(default)]
        volatile: bool,
    },
    /// A directory used as it is.
    Dir { path: PathBuf },
}

impl Default for Rootfs {
    fn default() -> Self {
        Self::Dir { path: PathBuf::new() }
    }
}

/// Which namespaces are new, shared with the host, or joined.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Namespaces {
    pub net: Namespace,
    pub pid: Namespace,
    pub ipc: Namespace,
    pub uts: Namespace,
    pub cgroup: Namespace,
    /// The user namespace. `None` means the engine's own.
    pub user: Option<UserNamespace>,
}

/// Whether a namespace is new, shared with the host, or joined.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Namespace {
    #[default]
    New,
    Host,
    /// A file to `setns` to, such as `/proc/12/ns/net`.
    Join(PathBuf),
}

/// The ID mappings of a user namespace. Each range is (first ID inside, first ID outside, count).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserNamespace {
    pub uid_map: Vec<(u32, u32, u32)>,
    pub gid_map: Vec<(u32, u32, u32)>,
}

/// The options for the standard mounts in every container, such as `/proc`, `/dev` and `/sys`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mounts {
    /// The size of `/dev/shm` in bytes. 0 means 64 MiB.
    pub shm_size: u64,
    /// A directory to mount on `/dev/shm` instead of a new tmpfs (`--ipc=host`).
    pub shm_from: Option<PathBuf>,
    /// The mount namespace whose `/dev/shm` the container shares (`--ipc=container:`).
    pub shm_of: Option<PathBuf>,
    /// Whether to omit the `/dev/shm` mount (`--ipc=none`).
    pub no_shm: bool,
    /// Whether `/sys` and `/sys/fs/cgroup` are writable, as in privileged containers.
    pub writable_sys: bool,
    /// Show the cgroup tree at `/sys/fs/cgroup`.
    pub cgroup: bool,
    /// Share the engine's own `/dev/mqueue` (host ipc).
    pub host_mqueue: bool,
}

impl Default for Mounts {
    fn default() -> Self {
        Self {
            shm_size: 0,
            shm_from: None,
            shm_of: None,
            no_shm: false,
            writable_sys: false,
            cgroup: true,
            host_mqueue: false,
        }
    }
}

/// A mount requested by the user: bind, volume, tmpfs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    pub kind: MountKind,
    /// Absolute path on the host; unused for tmpfs.
    pub source: PathBuf,
    /// The absolute path in the container. The path and its symbolic links are resolved inside the container's root.
    pub target: String,
    pub readonly: bool,
    /// Whether the source's submounts are read-only too, if the kernel supports that.
    pub readonly_below: bool,
    /// The path within the source to mount, or empty for the whole source. Links in this path cannot lead outside the
    /// source.
    pub subpath: String,
    /// Whether the bind mount omits the source's submounts.
    pub non_recursive: bool,
    pub propagation: Propagation,
    /// The options of a tmpfs: `size=…,mode=…,uid=…,gid=…`.
    pub data: String,
    pub noexec: bool,
    pub nosuid: bool,
    pub nodev: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountKind {
    #[default]
    Bind,
    Tmpfs,
}

/// How mounts spread between the container and the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Propagation {
    #[default]
    Rprivate,
    Private,
    Rslave,
    Slave,
    Rshared,
    Shared,
}

/// A device node to make in the container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Device {
    /// Path in the container, below `/dev` or elsewhere.
    pub path: String,
    /// The node type: `c` (character), `b` (block) or `p` (FIFO).
    pub kind: char,
    pub major: u32,
    pub minor: u32,
    /// Permission bits, for example 0o660.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rlimit {
    /// The limit's name as Docker spells it, such as `nofile`, `core` or `nproc`.
    pub name: String,
    /// The soft limit. -1 means unlimited.
    pub soft: i64,
    pub hard: i64,
}

/// The cgroup directories that the container's processes join. The engine creates them and sets their limits
/// beforehand.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cgroup {
    /// One directory per v1 hierarchy.
    pub v1: Vec<PathBuf>,
    /// The directory in the unified hierarchy.
    pub v2: Option<PathBuf>,
    /// The cgroup's path from the root of each hierarchy, such as `/docker/ID`.
    pub path: String,
    /// The `tasks` or `cgroup.procs` files of the cgroups that the shim moves to once the program runs. The move lets
    /// the shim survive when the engine's service is stopped.
    pub shim_files: Vec<PathBuf>,
}

/// Where the output goes besides attached clients.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "driver", rename_all = "kebab-case")]
pub enum Log {
    #[default]
    None,
    JsonFile {
        path: PathBuf,
        /// Bytes after which the file is rotated; 0 means never.
        #[serde(default)]
        max_size: u64,
        /// Files kept, the current one included; at least 1.
        #[serde(default)]
        max_file: u32,
        /// The attributes written to each log line as `attrs`, if there are any.
        #[serde(default)]
        attrs: BTreeMap<String, String>,
    },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stdin {
    /// Stdin is `/dev/null`, or a terminal without input.
    #[default]
    Closed,
    /// Stdin stays open as clients attach and detach.
    Open,
    /// Stdin closes when the first client that attached to it detaches.
    Once,
}

/// The spec of an additional process to run in a running container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecSpec {
    pub id: String,
    pub process: Process,
    /// Keep stdin open for the client; otherwise it is `/dev/null`.
    pub stdin: bool,
}

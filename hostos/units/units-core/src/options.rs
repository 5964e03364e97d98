//! The paths and defaults of a supervisor. [`Options::system`] is for a machine. [`Options::below`] keeps everything
//! under one directory, for tests and experiments.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// Settings of a supervisor.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directories of unit files, in order of precedence. Drop-ins are read from all of them.
    pub unit_dirs: Vec<PathBuf>,
    /// The directory in which `systemctl enable` creates symlinks. On a machine, it is the first of `unit_dirs`.
    pub persistent_dir: PathBuf,
    /// The directory for the unit files that clients submit, and for the symlinks that `systemctl enable --runtime`
    /// creates.
    pub transient_dir: PathBuf,
    /// The path of fstab, and the directory (one of `unit_dirs`) for the units generated from it.
    pub fstab: Option<(PathBuf, PathBuf)>,
    /// The directories of `*.preset` files. If two files have the same name, the first directory wins.
    pub preset_dirs: Vec<PathBuf>,
    /// `%t`, where `RuntimeDirectory=` goes.
    pub runtime_dir: PathBuf,
    /// `%S`, where `StateDirectory=` goes.
    pub state_dir: PathBuf,
    /// `%C`, where `CacheDirectory=` goes.
    pub cache_dir: PathBuf,
    /// `%L`, where `LogsDirectory=` goes.
    pub logs_dir: PathBuf,
    /// `%E`, where `ConfigurationDirectory=` goes.
    pub config_dir: PathBuf,
    /// Control socket.
    pub control_socket: PathBuf,
    /// The groups whose members may change units, as root may. Every user may query units.
    pub admin_groups: Vec<String>,
    /// The path of the syslog(3) socket, if the supervisor should listen on it.
    pub syslog_socket: Option<PathBuf>,
    /// Socket of `sd_notify`.
    pub notify_socket: PathBuf,
    /// The cgroup v2 directory in which `system.slice` is created. If it is `None`, processes are tracked only by their
    /// process group, and resource limits are not applied.
    pub cgroup_root: Option<PathBuf>,
    /// The directory of the journal. With `None`, no messages are stored.
    pub journal_dir: Option<PathBuf>,
    /// The maximum size of the journal in bytes, unless `journald.conf` sets a size. A small disk lowers the limit.
    pub journal_max: u64,
    /// Copy kernel messages into the journal.
    pub kernel_log: bool,
    /// Copy warnings and state changes to this terminal.
    pub console: Option<PathBuf>,
    /// The process is PID 1: it reaps everything and must not return before shutdown.
    pub pid1: bool,
    /// The environment variables that are passed to every process.
    pub environment: Vec<(String, String)>,
    /// The default for `TimeoutStartSec=`.
    pub timeout_start: Duration,
    /// The default for `TimeoutStopSec=`.
    pub timeout_stop: Duration,
    /// The time after which a shutdown kills the units that do not set `TimeoutStopSec=`.
    pub shutdown_deadline: Duration,
}

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

impl Options {
    /// Returns the options for a machine's system supervisor.
    #[must_use]
    pub fn system() -> Self {
        let dirs = [
            "/etc/systemd/system",
            "/run/systemd/system",
            "/run/systemd/generator",
            "/usr/local/lib/systemd/system",
            "/usr/lib/systemd/system",
            "/lib/systemd/system",
        ];
        let presets =
            ["/etc/systemd/system-preset", "/run/systemd/system-preset", "/usr/lib/systemd/system-preset"];
        Self {
            unit_dirs: dirs.map(PathBuf::from).to_vec(),
            persistent_dir: "/etc/systemd/system".into(),
            transient_dir: "/run/systemd/system".into(),
            fstab: Some(("/etc/fstab".into(), "/run/systemd/generator".into())),
            preset_dirs: presets.map(PathBuf::from).to_vec(),
            runtime_dir: "/run".into(),
            state_dir: "/var/lib".into(),
            cache_dir: "/var/cache".into(),
            logs_dir: "/var/log".into(),
            config_dir: "/etc".into(),
            control_socket: units_api::SOCKET.into(),
            // `core` is the group of user core, and its members are also in `docker`, which is equivalent to root.
            // `sudo` and `wheel` are the administrators' groups on other systems.
            admin_groups: ["core", "sudo", "wheel"].map(str::to_owned).to_vec(),
            syslog_socket: Some("/dev/log".into()),
            notify_socket: "/run/systemd/notify".into(),
            cgroup_root: Some("/sys/fs/cgroup".into()),
            journal_dir: Some("/var/log/journal".into()),
            journal_max: 4 << 30,
            kernel_log: true,
            console: None,
            pid1: true,
            environment: vec![("PATH".into(), PATH.into()), ("LANG".into(), "C.UTF-8".into())],
            timeout_start: Duration::from_secs(90),
            timeout_stop: Duration::from_secs(90),
            shutdown_deadline: Duration::from_secs(10),
        }
    }

    /// Returns options that use no cgroups and keep everything under `dir`: `units/`, `run/`, `lib/`, `cache/`, `log/`
    /// and `etc/`.
    #[must_use]
    pub fn below(dir: &Path) -> Self {
        Self {
            unit_dirs: vec![dir.join("units"), dir.join("run/units"), dir.join("run/generator")],
            persistent_dir: dir.join("units"),
            transient_dir: dir.join("run/units"),
            fstab: Some((dir.join("etc/fstab"), dir.join("run/generator"))),
            preset_dirs: vec![dir.join("presets")],
            runtime_dir: dir.join("run"),
            state_dir: dir.join("lib"),
            cache_dir: dir.join("cache"),
            logs_dir: dir.join("log"),
            config_dir: dir.join("etc"),
            control_socket: dir.join("run/units.sock"),
            syslog_socket: None,
            notify_socket: dir.join("run/notify"),
            cgroup_root: None,
            journal_dir: Some(dir.join("log/journal")),
            journal_max: 8 << 20,
            kernel_log: false,
            pid1: false,
            ..Self::system()
        }
    }
}

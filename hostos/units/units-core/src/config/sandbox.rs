//! Parses the settings that limit a unit's view of files, devices and networks. `mount_plan` plans the mounts.

use unit_file::parse_bool;

use super::Section;
use super::exec::optional;
use super::table::directives;

directives! {
    /// The settings that hide or protect parts of the host in a private mount namespace.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Sandbox;
    /// Reads the section. [`Sandbox::protect`] then adds the paths of the `Protect…=` keys.
    fn read(section, key);

    "PrivateTmp" => pub private_tmp: bool = section.flag(key, false) || section.flag("DynamicUser", false);
    "PrivateNetwork" => pub private_network: bool = section.flag(key, false);
    "PrivateDevices" => pub private_devices: bool = section.flag(key, false);
    "PrivateMounts" => pub private_mounts: bool = section.flag(key, false);
    "PrivateIPC" => pub private_ipc: bool = section.flag(key, false);
    /// Whether the unit has a private host name.
    "ProtectHostname" => pub private_host_name: bool = section.flag(key, false);
    /// The mount options for a private /proc, such as `hidepid=invisible`.
    "ProtectProc ProcSubset" => pub proc: Vec<&'static str> = proc_options(section);
    /// The tmpfs mounts: mount point, options, and whether the mount point may be missing.
    "TemporaryFileSystem" => pub temporary: Vec<(String, String, bool)> = temporary(section);
    /// Paths to make read-only.
    "ReadOnlyPaths ReadOnlyDirectories ProtectSystem ProtectKernelTunables ProtectControlGroups"
        => pub read_only: Vec<(String, bool)> = paths(section, ["ReadOnlyPaths", "ReadOnlyDirectories"]);
    "ReadWritePaths ReadWriteDirectories" => pub read_write: Vec<(String, bool)> =
        paths(section, ["ReadWritePaths", "ReadWriteDirectories"]);
    "InaccessiblePaths InaccessibleDirectories ProtectHome" => pub inaccessible: Vec<(String, bool)> =
        paths(section, ["InaccessiblePaths", "InaccessibleDirectories"]);
    /// The bind mounts: source, destination, whether the mount is read-only, and whether the source may be missing.
    "BindPaths BindReadOnlyPaths" => pub binds: Vec<(String, String, bool, bool)> = binds(section);
    "MountAPIVFS" => pub mount_api: bool = section.flag(key, false);
}

impl Sandbox {
    /// Returns whether the processes need their own mount namespace.
    pub fn needs_mounts(&self) -> bool {
        let without_mounts = Self {
            private_network: self.private_network,
            private_ipc: self.private_ipc,
            private_host_name: self.private_host_name,
            mount_api: self.mount_api,
            ..Self::default()
        };
        *self != without_mounts
    }

    /// Returns whether the unit needs any namespace other than a mount namespace.
    pub fn has_namespaces(&self) -> bool {
        self.private_network || self.private_ipc || self.private_host_name
    }
}

pub(super) fn sandbox(section: &Section<'_>) -> Sandbox {
    let mut sandbox = Sandbox::read(section);
    sandbox.protect(section);
    sandbox
}

/// Converts `ProtectProc=` and `ProcSubset=` to mount options for /proc.
fn proc_options(section: &Section<'_>) -> Vec<&'static str> {
    let hidden = section.parsed("ProtectProc", |text| match text {
        "default" => Some(None),
        "noaccess" => Some(Some("hidepid=noaccess")),
        "invisible" => Some(Some("hidepid=invisible")),
        "ptraceable" => Some(Some("hidepid=ptraceable")),
        _ => None,
    });
    let subset = section.parsed("ProcSubset", |text| match text {
        "all" => Some(None),
        "pid" => Some(Some("subset=pid")),
        _ => None,
    });
    hidden.flatten().into_iter().chain(subset.flatten()).collect()
}

/// Parses `TemporaryFileSystem=`, whose words have the form `PATH[:OPTIONS]`.
fn temporary(section: &Section<'_>) -> Vec<(String, String, bool)> {
    section.parsed_words("TemporaryFileSystem", |word| {
        let (path, options) = word.split_once(':').unwrap_or((word, ""));
        let options =
            if options.is_empty() { "mode=0755".to_owned() } else { format!("mode=0755,{options}") };
        path.starts_with('/').then(|| (path.to_owned(), options, false))
    })
}

impl Sandbox {
    fn protect(&mut self, section: &Section<'_>) {
        let dynamic = section.flag("DynamicUser", false);
        let mut read_only = |paths: &[&str]| {
            self.read_only.extend(paths.iter().map(|path| ((*path).to_owned(), true)));
        };
        match section.text("ProtectSystem").as_deref() {
            Some("strict") => read_only(&["/"]),
            _ if dynamic => read_only(&["/"]),
            Some("full") => read_only(&["/usr", "/boot", "/efi", "/etc"]),
            Some(text) if parse_bool(text) == Some(true) => read_only(&["/usr", "/boot", "/efi"]),
            Some(text) if parse_bool(text).is_none() => section.warn("ProtectSystem", text),
            _ => {}
        }
        if section.flag("ProtectKernelTunables", false) {
            read_only(&["/proc/sys", "/proc/sysrq-trigger", "/proc/fs", "/proc/irq", "/proc/acpi", "/sys"]);
            read_only(&["/proc/asound", "/proc/bus", "/proc/latency_stats", "/proc/mtrr", "/proc/scsi"]);
        }
        if section.flag("ProtectClock", false) {
            read_only(&["/dev/rtc0", "/dev/rtc"]);
        }
        if section.flag("ProtectControlGroups", false) {
            read_only(&["/sys/fs/cgroup"]);
        }
        let mut hide = |paths: &[&str]| {
            self.inaccessible.extend(paths.iter().map(|path| ((*path).to_owned(), true)));
        };
        if section.flag("ProtectKernelTunables", false) {
            hide(&["/proc/kallsyms", "/proc/kcore"]);
        }
        if section.flag("ProtectKernelModules", false) {
            hide(&["/usr/lib/modules"]);
        }
        if section.flag("ProtectKernelLogs", false) {
            hide(&["/proc/kmsg", "/dev/kmsg"]);
        }
        let homes = ["/home", "/root", "/run/user"];
        if dynamic {
            read_only(&homes);
        }
        match section.text("ProtectHome").as_deref() {
            Some("read-only") => read_only(&homes),
            Some("tmpfs") => {
                self.temporary.extend(homes.map(|path| (path.to_owned(), "ro,mode=0755".to_owned(), true)));
            }
            Some(text) if parse_bool(text) == Some(true) => hide(&homes),
            Some(text) if parse_bool(text).is_none() => section.warn("ProtectHome", text),
            _ => {}
        }
    }
}

pub(super) fn paths<const N: usize>(section: &Section<'_>, keys: [&str; N]) -> Vec<(String, bool)> {
    let path = |word: &str| {
        let (path, missing) = optional(word);
        // `+` makes a path relative to `RootDirectory=`. All paths are treated that way here, so the prefix is dropped.
        let path = path.strip_prefix('+').map_or(path.clone(), str::to_owned);
        path.starts_with('/').then_some((path, missing))
    };
    keys.into_iter().flat_map(|key| section.parsed_words(key, path)).collect()
}

fn binds(section: &Section<'_>) -> Vec<(String, String, bool, bool)> {
    let mut binds = Vec::new();
    for (key, read_only) in [("BindPaths", false), ("BindReadOnlyPaths", true)] {
        for word in section.words(key) {
            let (word, missing) = optional(&word);
            let (from, to) = word.split_once(':').unwrap_or((&word, &word));
            let (to, option) = to.split_once(':').unwrap_or((to, ""));
            if !matches!(option, "" | "rbind" | "norbind") {
                section.note(
                    key,
                    &word,
                    &format!("unknown option `{option}` in {key}=, ignoring the option"),
                );
            }
            if !from.starts_with('/') || !to.starts_with('/') {
                section.warn(key, &word);
                continue;
            }
            binds.push((from.to_owned(), to.to_owned(), read_only, missing));
        }
    }
    binds
}

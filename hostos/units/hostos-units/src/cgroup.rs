//! Manages one cgroup v2 per unit. If the hierarchy is not writable, no cgroups are created, and processes are tracked
//! only by process group.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};
use units_core::UnitId;
use units_core::config::resources::slices_above;

#[derive(Debug)]
pub(crate) struct Cgroups {
    root: Option<PathBuf>,
    pub(crate) events: Inotify,
    watches: HashMap<WatchDescriptor, UnitId>,
    /// The controllers that are already enabled. Each pair is a cgroup directory and a controller that is enabled for
    /// that cgroup's children.
    enabled: HashSet<(PathBuf, &'static str)>,
    default_tasks: String,
}

const CONTROLLERS: [&str; 5] = ["cpu", "memory", "pids", "io", "cpuset"];

impl Cgroups {
    /// Creates the cgroup manager. It uses `root` only if that directory is a writable cgroup v2.
    pub(crate) fn new(root: Option<&Path>) -> io::Result<Self> {
        let usable = |root: &&Path| {
            root.join("cgroup.procs").exists() && fs::create_dir_all(root.join("system.slice")).is_ok()
        };
        let events = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)?;
        // As in systemd, a unit's default task limit is 15 % of the machine's limit.
        let tasks = crate::host::tasks_total().unwrap_or(32_768) * 15 / 100;
        Ok(Self {
            root: root.filter(usable).map(Path::to_owned),
            events,
            watches: HashMap::new(),
            enabled: HashSet::new(),
            default_tasks: tasks.max(64).to_string(),
        })
    }

    /// Moves this process into its own cgroup, because a cgroup with processes cannot enable controllers for its
    /// children.
    pub(crate) fn enter_own_scope(&self) {
        if let Some(root) = &self.root {
            let scope = root.join("init.scope");
            let _ = fs::create_dir_all(&scope);
            let _ = fs::write(scope.join("cgroup.procs"), "0");
        }
    }

    /// Creates the cgroup of a unit and sets its limits. Returns the settings that the kernel rejected.
    pub(crate) fn create(
        &mut self,
        unit: UnitId,
        name: &str,
        slice: &str,
        settings: &[(&'static str, String)],
        kill_together: bool,
    ) -> Option<(PathBuf, Vec<String>)> {
        let path = self.path(slice)?.join(name);
        fs::create_dir_all(&path).ok()?;
        // The memory controller is always enabled, because the kernel reports a unit's OOM kills only through that
        // controller.
        self.enable_controllers(&path, if settings.is_empty() { &["pids", "memory"] } else { &CONTROLLERS });
        if !settings.iter().any(|(file, _)| *file == "pids.max") {
            // A default limit keeps a unit without `TasksMax=` from using up the machine's processes.
            write_default(&path.join("pids.max"), &self.default_tasks);
        }
        let refused = write_settings(&path, settings);
        // A memory limit is ineffective unless swap is limited too.
        let limited = settings.iter().any(|(file, _)| *file == "memory.max");
        if limited && !settings.iter().any(|(file, _)| *file == "memory.swap.max") {
            write_default(&path.join("memory.swap.max"), "0");
        }
        if limited || kill_together {
            write_default(&path.join("memory.oom.group"), if kill_together { "1" } else { "0" });
        }
        for file in ["cgroup.events", "memory.events"] {
            if let Ok(watch) = self.events.add_watch(&path.join(file), AddWatchFlags::IN_MODIFY) {
                self.watches.insert(watch, unit);
            }
        }
        Some((path, refused))
    }

    fn path(&self, slice: &str) -> Option<PathBuf> {
        let mut path = self.root.clone()?;
        path.extend(slices_above(slice));
        Some(path)
    }

    /// Sets the limits of a slice. Settings that the kernel refuses are returned.
    pub(crate) fn limit_slice(&mut self, slice: &str, settings: &[(&'static str, String)]) -> Vec<String> {
        let Some(path) = self.path(slice).filter(|path| fs::create_dir_all(path).is_ok()) else {
            return Vec::new();
        };
        self.enable_controllers(&path, &CONTROLLERS);
        write_settings(&path, settings)
    }

    fn enable_controllers(&mut self, leaf: &Path, wanted: &[&'static str]) {
        let Some(root) = &self.root else { return };
        let missing = |(parent, controller): &(PathBuf, &'static str)| {
            !self.enabled.contains(&(parent.clone(), *controller))
        };
        let parent = leaf.parent().unwrap_or(root).to_owned();
        if !wanted.iter().any(|controller| missing(&(parent.clone(), controller))) {
            return;
        }
        let known = fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
        let is_known = |wanted: &&&'static str| known.split_ascii_whitespace().any(|known| known == **wanted);
        let usable: Vec<_> = wanted.iter().filter(is_known).collect();
        let mut parents: Vec<_> =
            leaf.ancestors().skip(1).take_while(|parent| parent.starts_with(root)).collect();
        parents.reverse();
        for above in parents {
            // Enable the controllers one by one, because a combined write fails entirely if one controller is refused.
            for controller in &usable {
                let _ = fs::write(above.join("cgroup.subtree_control"), format!("+{controller}"));
            }
        }
        self.enabled.extend(wanted.iter().map(|controller| (parent.clone(), *controller)));
    }

    /// Returns the units whose cgroup became empty, became populated, or had an OOM kill.
    pub(crate) fn changed(&self) -> Vec<UnitId> {
        let mut units = Vec::new();
        while let Ok(events) = self.events.read_events() {
            units.extend(events.iter().filter_map(|event| self.watches.get(&event.wd)));
        }
        units.sort_unstable();
        units.dedup();
        units
    }

    /// Removes the cgroup of a unit, if nothing is in it.
    pub(crate) fn remove(&mut self, unit: UnitId, path: &Path) -> bool {
        let removed = remove_tree(path);
        if removed {
            let gone: Vec<_> =
                self.watches.iter().filter(|(_, owner)| **owner == unit).map(|(watch, _)| *watch).collect();
            for watch in gone {
                self.watches.remove(&watch);
                let _ = self.events.rm_watch(watch);
            }
        }
        removed
    }
}

fn write_settings(path: &Path, settings: &[(&'static str, String)]) -> Vec<String> {
    let failed = |(file, value): &(&'static str, String)| {
        let error = fs::write(path.join(file), value).err()?;
        Some(format!("could not write {value} to {file} of {}: {error}", path.display()))
    };
    settings.iter().filter_map(failed).collect()
}

/// Writes a default value to a cgroup file. A missing file is not an error: it only means that the kernel lacks a
/// controller, which the unit did not request anyway.
fn write_default(path: &Path, value: &str) {
    if let Err(error) = fs::write(path, value)
        && path.exists()
    {
        tracing::warn!(path = %path.display(), %error, "could not set a unit's default limit");
    }
}

fn remove_tree(path: &Path) -> bool {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !remove_tree(&entry.path()) {
            return false;
        }
    }
    fs::remove_dir(path).is_ok() || !path.exists()
}

/// Returns whether the cgroup or any of its descendants contains a process.
pub(crate) fn is_populated(path: &Path) -> bool {
    let events = fs::read_to_string(path.join("cgroup.events")).unwrap_or_default();
    events.lines().any(|line| line == "populated 1")
}

/// Returns the number of OOM kills in the cgroup.
pub(crate) fn oom_kills(path: &Path) -> u64 {
    let events = fs::read_to_string(path.join("memory.events")).unwrap_or_default();
    let count = events.lines().find_map(|line| line.strip_prefix("oom_kill "));
    count.and_then(|count| count.trim().parse().ok()).unwrap_or(0)
}

/// Returns the PIDs in the cgroup and its descendants.
pub(crate) fn processes(path: &Path) -> Vec<i32> {
    let own = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
    let mut found: Vec<i32> = own.lines().filter_map(|line| line.parse().ok()).collect();
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            found.extend(processes(&entry.path()));
        }
    }
    found
}

/// Sends SIGKILL to all processes of the cgroup at once, including any that are being forked. Requires Linux 5.14.
pub(crate) fn kill_all(path: &Path) {
    let _ = fs::write(path.join("cgroup.kill"), "1");
}

/// Allows a user to manage the subtree of a cgroup.
pub(crate) fn delegate(path: &Path, user: &str) {
    let Some(user) = crate::host::find_user(&fs::read_to_string("/etc/passwd").unwrap_or_default(), user)
    else {
        return;
    };
    for file in ["", "cgroup.procs", "cgroup.subtree_control", "cgroup.threads"] {
        if let Err(error) = std::os::unix::fs::chown(path.join(file), Some(user.uid), Some(user.gid)) {
            tracing::warn!(path = %path.display(), file, %error, "could not delegate a cgroup");
        }
    }
}

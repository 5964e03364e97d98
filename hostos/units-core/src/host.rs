//! All that the core needs from outside. A host performs and reports; it never changes the state of a unit.
//!
//! No call blocks, and none calls back: what follows later arrives through the methods of [`Units`](crate::Units).

use std::io;
use std::path::{Path, PathBuf};

use unit_file::UnitName;
use units_api::JobState;

use crate::config::Capacity;
use crate::config::conditions::ConditionKind;
use crate::config::general::InstallConfig;
use crate::config::mounts::{MountConfig, SwapConfig};
use crate::config::resources::Setting;
use crate::config::service::ServiceConfig;
use crate::config::triggers::{PathConfig, SocketConfig};
use crate::event::Event;
use crate::ids::{JobId, UnitId};
use crate::moment::Moment;

pub use crate::service::launch::Launch;

/// Clocks, facts about the machine, and where reports go.
pub trait Host: UnitFiles + Processes + Triggers {
    /// The monotonic clock.
    fn now(&self) -> Moment;
    /// Microseconds since 1970.
    fn wall_clock(&self) -> u64;
    /// 32 fresh hexadecimal digits.
    fn random_id(&mut self) -> String;
    /// How much of it the machine has.
    fn capacity(of: Capacity) -> Option<u64>;
    /// Evaluates one condition. Path, mount and device units query paths this way too.
    fn test(&self, kind: ConditionKind, parameter: &str) -> bool;
    /// Whether a `What=` names a block device rather than a file.
    fn is_device_name(name: &str) -> bool;
    /// Writes to the journal; `unit` is empty for a message about no unit.
    fn log(&mut self, priority: u8, unit: &str, message: &str);
    /// Reports to the supervisor's owner and its subscribers.
    fn emit(&mut self, event: &Event);
    /// Reports to the clients that wait for this job.
    fn job_ended(&mut self, job: JobId, state: &JobState);
}

/// The directories of unit files.
pub trait UnitFiles {
    /// The main file of a unit, or else of its template.
    fn fragment(&self, name: &UnitName) -> Fragment;
    /// Drop-ins in the order in which to apply them.
    fn drop_ins(&self, name: &UnitName) -> Vec<PathBuf>;
    /// The units linked in `NAME.SUFFIX/`, such as `multi-user.target.wants/`.
    fn links(&self, name: &UnitName, suffix: &str) -> Vec<UnitName>;
    /// `enabled`, `static` and so on.
    fn file_state(&self, name: &UnitName, path: &Path, install: &InstallConfig) -> String;
    /// The text of a unit file, a PID file or a file of a cgroup.
    fn read(&self, path: &Path) -> io::Result<String>;
}

/// Processes and cgroups. Exits arrive as [`Units::process_exited`](crate::Units::process_exited).
pub trait Processes {
    /// Starts a command of a service and returns its process id, or the reason for the journal.
    fn spawn(&mut self, launch: &Launch<'_>) -> Result<i32, String>;
    /// Starts a process that performs the task and exits with 0 on success.
    fn spawn_task(&mut self, unit: &UnitName, task: Task) -> Result<i32, String>;
    /// Signals a process, or a process group if negative. False if there is none.
    fn kill(&mut self, pid: i32, signal: i32) -> bool;
    /// Whether the process exists and has not exited.
    fn is_alive(&self, pid: i32) -> bool;
    /// The parent of a process.
    fn parent_of(&self, pid: i32) -> Option<i32>;
    /// The supervisor's process id.
    fn own_pid(&self) -> i32;
    /// The first processes of the containers that a shutdown should wait for.
    fn containers(&self) -> Vec<i32>;
    /// Creates a service's cgroup, after setting the limits of the slices above it. `None` without cgroups.
    fn create_cgroup(
        &mut self,
        id: UnitId,
        name: &UnitName,
        config: &ServiceConfig,
        slices: &[(String, Vec<Setting>)],
    ) -> Option<PathBuf>;
    /// False if processes are left in it.
    fn remove_cgroup(&mut self, id: UnitId, cgroup: &Path) -> bool;
    /// All processes in a cgroup and below.
    fn processes(&self, cgroup: &Path) -> Vec<i32>;
    /// Whether there are any.
    fn is_populated(&self, cgroup: &Path) -> bool;
    /// How many of its processes the OOM killer has killed.
    fn oom_kills(&self, cgroup: &Path) -> u64;
    /// Kills all of them at once. False if the kernel cannot.
    fn kill_all(&mut self, cgroup: &Path) -> bool;
    /// Removes the files of a service that has ended; one that `restarts` keeps some.
    fn clean_up(&mut self, name: &UnitName, config: &ServiceConfig, restarts: bool);
    /// Detaches a mount whose [`Task::Unmount`] timed out.
    fn detach(&mut self, mount_point: &str);
}

/// What socket, path and timer units hold.
pub trait Triggers {
    /// Opens all sockets of a unit, or none and returns the reason for the journal.
    fn open_sockets(&mut self, id: UnitId, name: &UnitName, config: &SocketConfig) -> Result<(), String>;
    /// Starts or stops reporting traffic on them.
    fn poll_sockets(&mut self, id: UnitId, enabled: bool);
    /// Closes them and removes these files.
    fn close_sockets(&mut self, id: UnitId, remove: &[&Path]);
    /// Creates a directory that a path unit is to watch.
    fn make_directory(&mut self, path: &str);
    /// Reports changes of these paths as [`Units::path_changed`](crate::Units::path_changed).
    fn watch_paths(&mut self, id: UnitId, config: &PathConfig);
    /// Ends the watches of a unit.
    fn unwatch_paths(&mut self, id: UnitId);
    /// When a persistent timer last elapsed, on the wall clock.
    fn timer_stamp(&self, name: &UnitName) -> Option<u64>;
    /// Records that it elapsed now.
    fn touch_timer_stamp(&mut self, name: &UnitName);
}

/// What there is for a name.
#[derive(Debug, PartialEq, Eq)]
pub enum Fragment {
    /// Nothing.
    Missing,
    /// A link to /dev/null, or an empty file.
    Masked(PathBuf),
    /// A link to another unit's file: the name is an alias.
    Alias(UnitName),
    /// A file.
    File(PathBuf),
    /// One that every machine has, without a file.
    Builtin(&'static str),
}

/// Work that may block, and therefore runs in a process of its own.
#[derive(Debug)]
pub enum Task {
    /// Wait for the device and mount it.
    Mount(MountConfig),
    /// Unmount this mount point.
    Unmount(String),
    /// Wait for the device and swap to it.
    SwapOn(SwapConfig),
    /// Stop swapping to it.
    SwapOff(SwapConfig),
    /// Wait until this device exists.
    AwaitDevice(String),
}

//! The core's interface to the operating system. A host performs actions and reports results, but never changes the
//! state of a unit.
//!
//! No call blocks or calls back into the core. Later events arrive through the methods of [`Units`](crate::Units).

use std::io;
use std::path::{Path, PathBuf};

use unit_file::{UnitName, Zone};

use crate::config::Capacity;
use crate::config::conditions::ConditionKind;
use crate::config::general::InstallConfig;
use crate::config::mounts::{MountConfig, SwapConfig};
use crate::config::resources::Setting;
use crate::config::service::ServiceConfig;
use crate::config::triggers::SocketConfig;
use crate::ids::UnitId;
use crate::moment::Moment;

pub use crate::effect::Effect;
pub use crate::service::launch::Launch;

/// The operating system as the core sees it. The trait has methods for queries, and for actions whose outcome decides a
/// unit's next state. Every other action is an [`Effect`].
pub trait Host: UnitFiles {
    /// Reads the monotonic clock.
    fn now(&self) -> Moment;
    /// Returns the current time in microseconds since 1970.
    fn wall_clock(&self) -> u64;
    /// Returns the machine's time zone. After a change the host calls
    /// [`Units::rearm_timers`](crate::Units::rearm_timers).
    fn time_zone(&self) -> Zone {
        Zone::UTC
    }
    /// Returns a random ID of 32 hexadecimal digits.
    fn random_id(&mut self) -> String;
    /// Evaluates one condition. Path, mount and device units query paths this way too.
    fn test(&self, kind: ConditionKind, parameter: &str) -> bool;
    /// Returns the status of a process, or `None` once it has been reaped.
    fn process(&self, pid: i32) -> Option<ProcessStatus>;
    /// Returns the PIDs of the processes in `group`.
    fn processes(&self, group: Group<'_>) -> Vec<i32>;
    /// Returns the status of a cgroup. A missing cgroup counts as empty.
    fn cgroup(&self, path: &Path) -> CgroupStatus;
    /// Starts a process and returns its PID, or an error message for the journal. The host reports the exit through
    /// [`Units::process_exited`](crate::Units::process_exited).
    fn spawn(&mut self, program: Program<'_>) -> Result<i32, String>;
    /// Signals a process, or a process group if `pid` is negative. Returns false if the target does not exist.
    fn kill(&mut self, pid: i32, signal: i32) -> bool;
    /// Sets the limits of a service's enclosing slices, and then creates its cgroup. Returns `None` if cgroups are
    /// unavailable.
    fn create_cgroup(
        &mut self,
        id: UnitId,
        name: &UnitName,
        config: &ServiceConfig,
        slices: &[(String, Vec<Setting>)],
    ) -> Option<PathBuf>;
    /// Removes a cgroup. Returns false if the cgroup still contains processes.
    fn remove_cgroup(&mut self, id: UnitId, cgroup: &Path) -> bool;
    /// Opens all sockets of a unit. On failure, leaves no socket open and returns a message for the journal.
    fn open_sockets(&mut self, id: UnitId, name: &UnitName, config: &SocketConfig) -> Result<(), String>;
    /// Performs an effect immediately, so that effects stay in order with the core's other calls to the host.
    fn perform(&mut self, effect: Effect<'_>);
}

/// Read-only access to unit files, and to the facts needed to interpret them.
pub trait UnitFiles {
    /// Finds the main file of a unit, or else of its template.
    fn fragment(&self, name: &UnitName) -> Fragment;
    /// Lists a unit's drop-ins in the order in which they apply.
    fn drop_ins(&self, name: &UnitName) -> Vec<PathBuf>;
    /// Returns the units linked in `NAME.SUFFIX/`, such as `multi-user.target.wants/`.
    fn links(&self, name: &UnitName, suffix: &str) -> Vec<UnitName>;
    /// Returns the state of a unit file, such as `enabled` or `static`.
    fn file_state(&self, name: &UnitName, path: &Path, install: &InstallConfig) -> String;
    /// Reads a unit file, a PID file or a cgroup file.
    fn read(&self, path: &Path) -> io::Result<String>;
    /// When a persistent timer last elapsed, on the wall clock.
    fn timer_stamp(&self, name: &UnitName) -> Option<u64>;
    /// Returns the total of a resource, for limits that are given as percentages.
    fn capacity(of: Capacity) -> Option<u64>;
    /// Returns whether a `What=` names a block device rather than a file.
    fn is_device_name(name: &str) -> bool;
}

/// A snapshot of a process's state.
#[derive(Clone, Copy, Debug)]
pub struct ProcessStatus {
    /// Whether the process is still running.
    pub alive: bool,
    /// The PID of the parent process.
    pub parent: i32,
    /// Whether the process is a child of the supervisor, which is then notified of its exit.
    pub is_child: bool,
}

/// The status of a cgroup, including its descendants.
#[derive(Clone, Copy, Debug)]
pub struct CgroupStatus {
    /// Whether the cgroup contains processes.
    pub populated: bool,
    /// The number of processes that the OOM killer has killed.
    pub oom_kills: u64,
}

/// Processes that belong together.
#[derive(Clone, Copy, Debug)]
pub enum Group<'a> {
    /// All processes in this cgroup and its descendants.
    Cgroup(&'a Path),
    /// The init processes of the containers that a shutdown should wait for.
    Containers,
}

/// What a new process runs.
pub enum Program<'a> {
    /// A command of a service.
    Command(&'a Launch<'a>),
    /// A task of this unit; the process exits with 0 on success.
    Task(&'a UnitName, Task),
}

/// The result of looking up a unit's main file.
#[derive(Debug, PartialEq, Eq)]
pub enum Fragment {
    /// No file exists for the unit.
    Missing,
    /// A link to /dev/null, or an empty file.
    Masked(PathBuf),
    /// A link to another unit's file: the name is an alias.
    Alias(UnitName),
    /// A regular unit file.
    File(PathBuf),
    /// The text of a built-in unit, which has no file.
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
    /// Disable this swap area.
    SwapOff(SwapConfig),
    /// Wait until this device exists.
    AwaitDevice(String),
}

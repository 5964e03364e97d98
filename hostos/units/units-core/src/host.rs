//! All that the core needs from outside. A host performs and reports; it never changes the state of a unit.
//!
//! No call blocks, and none calls back: what follows later arrives through the methods of [`Units`](crate::Units).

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

/// What the kernel knows, and the actions whose outcome decides the next state. Every other action is an [`Effect`].
pub trait Host: UnitFiles {
    /// The monotonic clock.
    fn now(&self) -> Moment;
    /// Microseconds since 1970.
    fn wall_clock(&self) -> u64;
    /// The machine's time zone. After a change the host calls [`Units::rearm_timers`](crate::Units::rearm_timers).
    fn time_zone(&self) -> Zone {
        Zone::UTC
    }
    /// 32 fresh hexadecimal digits.
    fn random_id(&mut self) -> String;
    /// Evaluates one condition. Path, mount and device units query paths this way too.
    fn test(&self, kind: ConditionKind, parameter: &str) -> bool;
    /// `None` once the process is reaped.
    fn process(&self, pid: i32) -> Option<ProcessStatus>;
    /// The ids of a group of processes.
    fn processes(&self, group: Group<'_>) -> Vec<i32>;
    /// A cgroup that does not exist is empty.
    fn cgroup(&self, path: &Path) -> CgroupStatus;
    /// Returns the new process id, or the reason for the journal. The exit arrives as
    /// [`Units::process_exited`](crate::Units::process_exited).
    fn spawn(&mut self, program: Program<'_>) -> Result<i32, String>;
    /// Signals a process, or a process group if negative. False if there is none.
    fn kill(&mut self, pid: i32, signal: i32) -> bool;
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
    /// Opens all sockets of a unit, or none and returns the reason for the journal.
    fn open_sockets(&mut self, id: UnitId, name: &UnitName, config: &SocketConfig) -> Result<(), String>;
    /// Performs an effect at once, so that it keeps its order among the other calls.
    fn perform(&mut self, effect: Effect<'_>);
}

/// What is on disk about units, and the facts needed to interpret it. Only reads.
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
    /// When a persistent timer last elapsed, on the wall clock.
    fn timer_stamp(&self, name: &UnitName) -> Option<u64>;
    /// What a percentage in a limit refers to.
    fn capacity(of: Capacity) -> Option<u64>;
    /// Whether a `What=` names a block device rather than a file.
    fn is_device_name(name: &str) -> bool;
}

/// A process at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ProcessStatus {
    /// It has not exited.
    pub alive: bool,
    /// The process id of its parent.
    pub parent: i32,
    /// The parent is the supervisor, which therefore learns of its exit.
    pub is_child: bool,
}

/// A cgroup and those below it.
#[derive(Clone, Copy, Debug)]
pub struct CgroupStatus {
    /// It has processes.
    pub populated: bool,
    /// How many the OOM killer has killed.
    pub oom_kills: u64,
}

/// Processes that belong together.
#[derive(Clone, Copy, Debug)]
pub enum Group<'a> {
    /// All in this cgroup and below.
    Cgroup(&'a Path),
    /// The first process of each container that a shutdown should wait for.
    Containers,
}

/// What a new process runs.
pub enum Program<'a> {
    /// A command of a service.
    Command(&'a Launch<'a>),
    /// A task of this unit; the process exits with 0 on success.
    Task(&'a UnitName, Task),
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

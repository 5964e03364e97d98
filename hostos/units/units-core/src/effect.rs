//! Defines the actions that the host performs without reporting an outcome to the core. Add a new action of this kind
//! as a variant here, not as a method of the host.

use std::path::Path;

use unit_file::UnitName;
use units_api::JobState;

use crate::config::service::ServiceConfig;
use crate::config::triggers::PathConfig;
use crate::event::Event;
use crate::ids::{JobId, UnitId};

/// An action for [`Host::perform`](crate::host::Host::perform) to execute.
#[derive(Clone, Copy)]
pub enum Effect<'a> {
    /// Write to the journal. `unit` is empty if the message is not about a unit.
    Log { priority: u8, unit: &'a str, message: &'a str },
    /// Report an event to the program that runs the supervisor, and to subscribed clients.
    Emit(&'a Event),
    /// Report to the clients that wait for this job.
    ReportJob(JobId, &'a JobState),
    /// Kill all processes of a cgroup at once, if the kernel can.
    KillCgroup(&'a Path),
    /// Remove the files of a stopped service. Some files are kept if the service `restarts`.
    CleanUp { name: &'a UnitName, config: &'a ServiceConfig, restarts: bool },
    /// Detach a mount point that could not be unmounted.
    Detach(&'a str),
    /// Report traffic on the sockets of a unit.
    WatchSockets(UnitId),
    /// Stop reporting traffic on the sockets of a unit.
    UnwatchSockets(UnitId),
    /// Close the sockets of a unit and remove these files.
    CloseSockets(UnitId, &'a [&'a Path]),
    /// Create a directory that a path unit is to watch.
    MakeDirectory(&'a str),
    /// Report changes of these paths as [`Units::path_changed`](crate::Units::path_changed).
    WatchPaths(UnitId, &'a PathConfig),
    /// End the watches of a path unit.
    UnwatchPaths(UnitId),
    /// Record that a persistent timer elapsed now.
    StampTimer(&'a UnitName),
}

//! The steps that kubed performs in a pass, and the outcomes of a pass.

use std::net::Ipv4Addr;

use crate::Version;
use crate::layout::Program;
use crate::state::{History, Running};

/// One action or query. Its result is `true` unless its description says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Stop these programs and remove their units.
    Stop(&'static [Program]),
    /// Delete the files that only a manager has, the secrets last.
    EraseSecrets,
    /// Save kv's [`History`] until the next boot.
    SaveHistory(History),
    /// Store the record of running programs on disk.
    SaveRunning(Running),
    /// Publish in kv the time at which this manager's kv data directory was created.
    ReportData(i64),
    /// Replace this node's settings with the settings that were read from kv.
    AdoptSettings,
    /// Write this node's settings to kv, unless kv's settings have changed since the view was read.
    PublishSettings,
    /// Get the secrets from another manager.
    FetchSecrets,
    /// Issue those of this manager's certificates that are missing or old.
    SignCertificates,
    /// Register this manager's node name in kv, so that no other machine can use it.
    Bind,
    /// Check whether this worker's certificates can be kept.
    CheckCertificates,
    /// Get this worker's certificates from a manager. That manager also registers the worker's node name in kv.
    RequestCertificates,
    /// Start the forwarder, the network and the add-ons.
    StartTasks,
    /// Check whether the program was started with this version and the present settings.
    CheckUnit(Program, Version),
    /// Check whether this manager's API server is ready.
    Probe(Ipv4Addr),
    /// Acquire the turn, the cluster-wide lock for starting an API server. The result is false if another manager holds
    /// it.
    TakeTurn,
    /// Renew the lease of the lock for starting an API server. The result is false if the lease has expired.
    KeepTurn,
    /// Release the lock for starting an API server.
    EndTurn,
    /// Start the program, and first stop it if it runs.
    Restart(Program, Version),
    /// Note that this manager's API server has become ready, and point the forwarder to it.
    FinishStart,
    /// Write to kv that this manager's API server is ready with this version.
    ReportReady(Version),
    /// Copy these programs from a manager.
    FetchPrograms(Version, Vec<Program>),
    /// Delete the programs of a version.
    DeletePrograms(Version),
}

/// How a pass ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The node runs as the settings say.
    Settled,
    /// The next pass should follow at once.
    Again,
    /// The node is waiting, for this reason.
    Waiting(String),
    /// The pass failed with this error. The next pass tries again.
    Failed(String),
    /// kubed must restart for this reason, so that its tasks drop their caches.
    Exit(&'static str),
}

/// The decision of [`Pass::next`](super::Pass::next).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Next {
    /// Perform this step, and [record](super::Pass::record) its result.
    Step(Step),
    /// The pass is over.
    End(Outcome),
}

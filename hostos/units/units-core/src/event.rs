//! The events that a supervisor reports to the program that runs it.

use units_api::{ShutdownAction, UnitState};

/// An event that the supervisor reports to the program that runs it.
#[derive(Clone, Debug)]
pub enum Event {
    /// The load state, active state or sub-state of a unit changed.
    UnitChanged(Box<UnitState>),
    /// A job ended; `result` is `done`, `failed`, `timeout`, `dependency`, `canceled`, `skipped`, …
    JobEnded {
        /// Unit of the job.
        unit: String,
        /// The job type, such as `start` or `stop`.
        kind: &'static str,
        /// The result of the job.
        result: &'static str,
    },
    /// The job queue has become empty.
    Idle,
    /// A shutdown begins.
    ShuttingDown {
        /// The action to take after all units have stopped.
        action: ShutdownAction,
        /// The reason for the shutdown.
        reason: String,
    },
}

//! What a supervisor reports to the program that runs it.

use units_api::{ShutdownAction, UnitState};

/// Something happened.
#[derive(Clone, Debug)]
pub enum Event {
    /// LOAD, ACTIVE or SUB of a unit changed.
    UnitChanged(Box<UnitState>),
    /// A job ended; `result` is `done`, `failed`, `timeout`, `dependency`, `canceled`, `skipped`, …
    JobEnded {
        /// Unit of the job.
        unit: String,
        /// `start`, `stop`, …
        kind: &'static str,
        /// How it ended.
        result: &'static str,
    },
    /// All jobs that were queued have ended (again).
    Idle,
    /// A shutdown begins.
    ShuttingDown {
        /// What comes after.
        action: ShutdownAction,
        /// The reason.
        reason: String,
    },
}

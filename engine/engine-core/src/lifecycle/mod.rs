//! The life cycle of a container: one method of `Record` per event, which returns the effects to perform.
//!
//! ```text
//!            start              prepared             started
//! Stopped ─────────▶ Preparing ─────────▶ Starting ─────────▶ Running ◀─▶ (paused)
//!  │ ▲ ▲                ▲  │ start_failed    │                  │ exited
//!  │ │ └────────────────┼──┴─────────────────┴──────────────────┤
//!  │ │ stop, kill       │ restart_due, start                    │ restart policy
//!  │ └───────────── Restarting ◀────────────────────────────────┘
//!  └─ remove, removed ─▶ Removed
//! ```
//!
//! The caller serialises what takes time (a start, a pause, a clean-up, the deletion) by a lock per container.
//! Requests to stop, kill and remove, and exits, may arrive at any moment.

mod recover;
mod run;
mod state;
mod stop;

pub use recover::Found;
pub use run::Exit;
pub use state::{State, StopReason};

/// What the engine must do after an event, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Emit an event of the container, with at most one attribute of its own.
    Emit(&'static str, Option<(&'static str, i32)>),
    /// Send a signal to the program.
    Signal(i32),
    /// Unfreeze the program.
    Thaw,
    /// Probe the program's health, and report its end with `exited`.
    Watch,
    /// Release what the run had: exec sessions, network, cgroup, shim.
    CleanUp,
    /// Write the record.
    Save,
    /// Call `restart_due` with `ticket` after `delay`.
    ScheduleRestart { delay: std::time::Duration, ticket: u64 },
    /// Start it as a user would.
    Start,
    /// Remove it with its anonymous volumes: `--rm`.
    AutoRemove,
}

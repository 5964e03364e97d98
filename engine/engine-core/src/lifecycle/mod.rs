//! The container life cycle. `Record` has one method per event, and each method returns the effects that the caller
//! must perform.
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
//! The caller serialises slow operations (start, pause, clean-up, deletion) with a lock per container. Exits and
//! requests to stop, kill or remove may arrive at any moment.

mod recover;
mod run;
mod state;
mod stop;

pub use recover::Found;
pub use run::Exit;
pub use state::{State, StopReason};

/// An action that the engine must perform after an event. Effects are performed in the order returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Emit a container event with this action and at most one additional attribute.
    Emit(&'static str, Option<(&'static str, i32)>),
    /// Send a signal to the program.
    Signal(i32),
    /// Unfreeze the program.
    Thaw,
    /// Start the program's health probes, and call `exited` when the program ends.
    Watch,
    /// Release the run's exec sessions, network, cgroup and shim.
    CleanUp,
    /// Write the record.
    Save,
    /// Call `restart_due` with `ticket` after `delay`.
    ScheduleRestart { delay: std::time::Duration, ticket: u64 },
    /// Start the container as if a user had requested it.
    Start,
    /// Remove the container and its anonymous volumes, for `--rm`.
    AutoRemove,
}

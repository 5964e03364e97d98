//! The decision logic for host updates. This crate never accesses a clock, a disk or a network.
//!
//! ```text
//! steady ─ a channel offers a release ─▶ pending ─ window, lock, drain, restart ─▶ on trial
//!   ▲                                                                                │
//!   ├───────────────────────── healthy: the new slot is marked as good ──────────────┤
//!   └─ release rejected ◀───── unhealthy, or no boot attempts are left ──────────────┘
//! ```
//!
//! `boot-disk` writes the slots; `hostos-update` observes the machine and acts.

pub mod channel;
pub mod health;
pub mod paths;
mod settings;
mod slots;
mod window;

pub use semver::Version;
pub use settings::{Settings, SettingsError};
pub use slots::{
    Boot, BootState, EnvironmentError, Outcome, Slot, Trial, environment_block, kernel_argument,
};
pub use window::Window;

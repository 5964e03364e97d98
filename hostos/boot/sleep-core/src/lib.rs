//! Decides when an unused local machine falls asleep and when it wakes. PID 1 observes the machine and acts on the
//! decisions. rmachine passes the [`Delay`] to the machine and reads its reports.
//!
//! A sleeping machine has returned its caches and free pages, and has stopped its periodic checks. It is deliberately
//! neither paused nor saved, and its CPUs simply wait for an interrupt. So waking it needs no other process, and its
//! timers and clock keep running. A wrong decision results in a cold cache, but never in a lost request.

mod delay;
mod sleeper;
mod usage;

pub use delay::Delay;
pub use sleeper::{Sleeper, Transition};
pub use usage::{is_request, is_work};

/// The manifest feature of images whose machines can sleep.
pub const FEATURE: &str = "sleep";

/// Where QEMU's fw_cfg holds the [`Delay`] as text, unless it is the default.
pub const FW_CFG: &str = "opt/org.rmachine/sleep-after";

/// The file that stores the [`Delay`] in the machine's directory on the workstation.
pub const FILE: &str = "sleep-after";

impl Transition {
    /// Returns the transition's line in the boot reports, without the newline.
    #[must_use]
    pub fn report(self) -> &'static str {
        match self {
            Self::FallAsleep => r#"{"type":"asleep"}"#,
            Self::Wake => r#"{"type":"awake"}"#,
        }
    }
}

/// Whether the machine that wrote these boot reports is asleep.
#[must_use]
pub fn is_asleep(reports: &str) -> bool {
    reports.lines().next_back() == Some(Transition::FallAsleep.report())
}

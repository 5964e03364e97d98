//! When an unused local machine falls asleep and wakes. PID 1 observes and acts; rmachine passes on the [`Delay`] and
//! reads the reports.
//!
//! A sleeping machine has returned its caches and free pages, and has stopped its periodic checks. It is deliberately
//! neither paused nor saved: its CPUs wait for an interrupt. So no process has to be alive to wake it, its timers and
//! its clock run, and a wrong decision costs a cold cache, never a request.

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

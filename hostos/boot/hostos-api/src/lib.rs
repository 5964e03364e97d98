//! A machine's boot reports: one JSON object per line on the virtio-serial port [`PORT_NAME`]. `hostos-init` writes
//! them, and `rmachine` reads them.
//!
//! The port is one way for now. A reader skips lines it does not understand, so a newer machine can
//! report more than an older `rmachine` knows. Nothing secret ever travels here.

mod arch;
pub mod changes;
pub mod directories;
pub mod manifest;
pub mod names;
pub mod shares;
pub mod ssh_agent;
pub mod state_format;
pub mod update;
pub mod workstation;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use arch::{Arch, UnknownArchError};

/// The name of the virtio-serial port, as in `/sys/class/virtio-ports/*/name`.
pub const PORT_NAME: &str = "org.rmachine.agent.0";

/// Where QEMU's fw_cfg holds the Ignition config.
pub const FW_CFG_CONFIG: &str = "opt/com.coreos/config";

/// Where QEMU's fw_cfg holds a second config with a new name and new keys, for a copied or renamed machine. That config
/// is applied once, even after the first boot.
pub const FW_CFG_IDENTITY: &str = "opt/org.rmachine/identity";

/// The label of the filesystem that holds a machine's state. It is also used as a disk's serial number: a blank disk
/// with this serial number may be formatted as the state disk.
pub const STATE_DISK: &str = "rmachine-state";

/// The start of the warning about a full state disk. Released machines and workstations depend on this text.
pub const STATE_DISK_FULL: &str = "the state disk is full";

/// The command that precedes the failed unit's name in [`Failure::hint`]. Released machines have no separate field for
/// the unit's name, so this text is part of the protocol.
pub const UNIT_LOG_COMMAND: &str = "journalctl -u ";

/// The steps from power on to ready, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// PID 1 is running, and the early filesystems are mounted.
    Init,
    /// The kernel modules that every machine needs are loaded.
    Modules,
    /// The state disk is mounted, after formatting or growing it if necessary, or the machine has no state disk.
    State,
    /// The network interface has an address.
    Network,
    /// The Ignition config is fetched, validated and applied. This stage precedes the network if nothing has to be
    /// fetched.
    Ignition,
    /// The default target's units are queued.
    Units,
    /// The engine answers on its socket.
    Engine,
    /// The ssh server listens.
    Ssh,
    /// The key-value store is serving requests.
    Kv,
    /// The fleet agent is serving requests.
    Fleet,
}

/// A report from the machine, sent as one line on the virtio-serial port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Report {
    /// A stage is done.
    Stage {
        /// The stage that finished.
        stage: Stage,
        /// Milliseconds since the kernel started, by the guest's clock.
        uptime_ms: u64,
        /// Details of the stage for the user, or an empty string.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        detail: String,
    },
    /// Everything the config declares is up.
    Ready {
        /// Milliseconds since the kernel started, by the guest's clock.
        uptime_ms: u64,
        /// Version of the image.
        version: String,
        /// The machine's addresses, except for loopback.
        addresses: Vec<IpAddr>,
    },
    /// The machine will not get ready; it halts or waits for a new config.
    Failed(Failure),
    /// Something failed, but the boot continues.
    Warning {
        /// The warning, in one sentence.
        message: String,
    },
    /// The machine is restarting, and must be started with these changes to its kernel arguments. This report is sent
    /// once, before any of the config is applied.
    Restart {
        /// The arguments that the kernel command line must have.
        should_exist: Vec<String>,
        /// The arguments that the kernel command line must not have.
        should_not_exist: Vec<String>,
    },
    /// The machine is going down in an orderly way.
    Stopping {
        /// The cause of the shutdown, such as `power button` or `systemctl poweroff`.
        reason: String,
    },
}

/// The reason why a machine will not become ready. The console shows the same text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The stage that failed.
    pub stage: Stage,
    /// What failed, in one sentence, with file, line and column if they apply.
    pub message: String,
    /// What to do next, in one sentence, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hint: String,
}

impl Report {
    /// Encodes the report as a line, including the newline.
    #[must_use]
    pub fn to_line(&self) -> String {
        let mut line = serde_json::to_string(self).expect("a report has only strings and numbers");
        line.push('\n');
        line
    }

    /// Decodes a line. Returns `None` for an unknown report.
    #[must_use]
    pub fn from_line(line: &str) -> Option<Self> {
        serde_json::from_str(line.trim()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_survives_the_wire_on_one_line() {
        let report = Report::Failed(Failure {
            stage: Stage::Ignition,
            message: "config.ign:3:7: expected `,`\nor `}`".into(),
            hint: String::new(),
        });
        let line = report.to_line();
        assert_eq!(line.matches('\n').count(), 1);
        assert_eq!(Report::from_line(&line), Some(report));
    }

    #[test]
    fn a_line_from_the_future_is_skipped() {
        assert_eq!(Report::from_line(r#"{"type":"telepathy","thought":1}"#), None);
        assert_eq!(Report::from_line(""), None);
    }

    #[test]
    fn the_shapes_on_the_wire_stay() {
        let stage = Report::Stage { stage: Stage::Engine, uptime_ms: 7, detail: String::new() };
        assert_eq!(stage.to_line(), "{\"type\":\"stage\",\"stage\":\"engine\",\"uptime_ms\":7}\n");
    }
}

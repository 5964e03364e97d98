//! The capabilities of a driver whose machines are processes on this workstation.
//!
//! `data` is what `config.json` stores for the machine.

use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::Path;

use machine_core::driver::{DriverError, Forward, MachineDir, Protocol};
use machine_types::MachineName;
use serde_json::Value;
use uuid::Uuid;

/// Runs machines on this workstation.
pub trait Hypervisor {
    /// Kills processes whose machine directory was deleted or replaced, and returns their number.
    fn kill_orphans(&self, dir: &Path) -> usize;

    /// Kills the process of a machine whose record is unreadable.
    fn kill_unrecorded(&self, dir: &Path) -> Result<(), DriverError>;

    /// How other machines reach this one.
    fn network(&self, data: &Value) -> LocalNetwork;

    /// The address that a running machine has on a [`LocalNetwork::Lan`].
    fn lan_address(&self, machine: &MachineDir) -> Option<IpAddr>;

    /// Returns `data`, changed so that `attachment` takes effect at the machine's next start.
    fn attach(&self, data: Value, attachment: Attachment) -> Result<Value, DriverError>;

    /// Whether ports that containers publish are forwarded from this workstation.
    fn forwards_published_ports(&self, data: &Value) -> bool;

    /// Whether the machine is halted because its disk could not grow. Resuming it repeats the write that failed.
    fn waits_for_space(&self, _machine: &MachineDir) -> bool {
        false
    }

    /// Claims the machine's process for the port forwarder. Returns `None` if the process is not running or is already
    /// claimed.
    fn claim(
        &self,
        machine: &MachineDir,
        data: Value,
    ) -> Result<Option<Box<dyn RunningMachine>>, DriverError>;

    /// Validates an imported disk, and returns the driver data for a machine that uses this disk and boots `image`.
    fn import(
        &self,
        name: &MachineName,
        id: Uuid,
        image: &str,
        exported: Value,
        disk: &Path,
    ) -> Result<Value, DriverError>;
}

/// How other machines reach a local machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalNetwork {
    /// Other machines cannot reach it.
    Isolated,
    /// Other machines reach it through its cluster's switch.
    Switch,
    /// Other machines reach it through a bridge or tap device of the workstation.
    Lan,
}

/// How a local machine is connected to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attachment {
    /// The machine is in no cluster.
    Detached,
    /// The machine uses the switch at this socket, relative to the store.
    Switch(String),
    /// The machine uses its existing bridge or tap device.
    Lan,
}

/// The process of a machine. Its descriptor becomes readable when it exits.
pub trait RunningMachine: AsFd + Send + Sync {
    /// Opens the table of port forwards. Other commands wait while the table is open.
    fn ports(&self) -> Result<Box<dyn PortTable>, DriverError>;
}

/// The port forwards of a running machine.
pub trait PortTable: Send {
    /// The open forwards.
    fn all(&mut self) -> Result<Vec<Forward>, DriverError>;

    /// Opens exactly this forward. `false` if its host port is taken.
    fn open(&mut self, forward: &Forward) -> Result<bool, DriverError>;

    /// Forwards any free loopback port to a port of the machine.
    fn open_anywhere(&mut self, protocol: Protocol, guest_port: u16) -> Result<Forward, DriverError>;

    /// Closes a forward.
    fn close(&mut self, forward: &Forward) -> Result<(), DriverError>;

    /// Raises the listen backlog of all open TCP forwards. If this returns `false`, the forwards may drop connections
    /// that arrive in a burst.
    fn raise_backlogs(&mut self) -> bool {
        false
    }
}

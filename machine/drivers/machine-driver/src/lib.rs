//! The interface between rmachine and its drivers. Each driver crate exports a [`DriverKind`], which is an entry in
//! rmachine's table of drivers.
//!
//! A [`DriverKind`] builds one [`Driver`] for each machine. To learn what a driver supports, commands call methods such
//! as [`DriverKind::info`] instead of checking for a name such as `qemu`.

mod bare_metal;
pub mod flags;
mod hypervisor;
mod inventory;
mod request;

pub use bare_metal::BareMetal;
use clap::{ArgMatches, Command};
pub use hostos_api::Arch;
pub use hypervisor::{Attachment, Hypervisor, LocalNetwork, PortTable, RunningMachine};
pub use inventory::{Inventory, Resource};
use machine_core::driver::{Driver, DriverError, MachineDir};
pub use request::{CreateRequest, Workstation};
use serde_json::Value;
use uuid::Uuid;

/// A kind of driver that `create --driver` can select.
pub trait DriverKind: Sync {
    /// Returns the driver's name and capabilities.
    fn info(&self) -> DriverInfo;

    /// Adds the driver's flags to a command. Only external drivers can fail.
    fn add_flags(&self, command: Command) -> Result<Command, DriverError>;

    /// Builds the driver of a new machine. Creates nothing.
    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError>;

    /// Builds the driver of a stored machine from [`Driver::data`].
    fn load(&self, machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError>;

    /// Builds the driver that continues an interrupted create.
    fn resume(&self, request: &CreateRequest<'_>, _data: Value) -> Result<Box<dyn Driver>, DriverError> {
        self.configure(request)
    }

    /// The user's private key, if the flags name one to log in with. It is copied into the machine's directory.
    fn login_key(&self, _flags: &ArgMatches) -> Result<Option<Vec<u8>>, DriverError> {
        Ok(None)
    }

    /// Returns whether the flags allow adopting an existing host even if it already belongs to another machine or to a
    /// cluster.
    fn takes_from_owner(&self, _flags: &ArgMatches) -> bool {
        false
    }

    /// Returns the hypervisor interface, if the driver's machines run on this workstation.
    fn hypervisor(&self) -> Option<&dyn Hypervisor> {
        None
    }

    /// Returns the bare-metal interface, if the driver installs our image on real computers.
    fn bare_metal(&self) -> Option<&dyn BareMetal> {
        None
    }

    /// The tagged resources of the account that these flags select.
    fn inventory(&self, _flags: &ArgMatches) -> Result<Box<dyn Inventory>, DriverError> {
        Err(DriverError::unsupported(self.info().name, "list of resources")
            .hint("`rmachine gc` without `-d` retries the removals that failed"))
    }

    /// If the driver uploads a disk image for this stored machine, returns the id with which that image is tagged, and
    /// the account that holds it. Sends no request.
    fn uploaded_image(&self, _machine: &MachineDir, _data: &Value) -> Option<(Uuid, Box<dyn Inventory>)> {
        None
    }
}

/// The name and capabilities of a driver.
#[derive(Clone, Copy, Debug)]
pub struct DriverInfo {
    /// The name of the driver, as given after `-d`.
    pub name: &'static str,
    /// A description of what the driver creates, for `rmachine driver ls`.
    pub summary: &'static str,
    /// How much of a machine the driver manages.
    pub scope: Scope,
    /// How the size of a machine is chosen.
    pub sizing: Sizing,
}

/// How much of a machine a driver manages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The driver creates and removes the machine.
    Machine,
    /// The driver installs the daemons on an existing host.
    Daemons,
    /// The driver only records the address of an existing engine.
    Record,
}

/// How the size of a machine is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sizing {
    /// The size is set by `--memory`, `--cpus` and `--disk`.
    CommonFlags,
    /// The size is set in another way, which this hint explains.
    Other(&'static str),
}

/// The socket of the switch for machines outside clusters, relative to the store.
pub const SHARED_SWITCH: &str = "network/switch.sock";

//! Defines the entry for `metal` in rmachine's table of drivers, and the operations that only physical computers need:
//! erasing and reinstalling.

use clap::{Args as _, Command};
use machine_core::driver::{Driver, DriverError, MachineDir};
use machine_driver::{BareMetal, CreateRequest, DriverInfo, DriverKind, Scope, Sizing};
use machine_provision::Shell;
use serde_json::Value;

use crate::NAME;
use crate::driver::MetalDriver;
use crate::flags::Metal;
use crate::plan::Plan;
use crate::record::{Computer, Stage};

/// The driver `metal`.
pub const DRIVER: &dyn DriverKind = &MetalKind;

struct MetalKind;

impl DriverKind for MetalKind {
    fn info(&self) -> DriverInfo {
        DriverInfo {
            name: NAME,
            summary: "a real computer, installed by network boot or from a medium",
            scope: Scope::Machine,
            sizing: Sizing::Other(
                "leave it out: the machine is the whole computer; `--metal-disk` selects its disk",
            ),
        }
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        Ok(Metal::augment_args(command))
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        self.resume(request, Computer::default().data())
    }

    fn resume(&self, request: &CreateRequest<'_>, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        let mut computer = Computer::load(data)?;
        let plan = Plan::new(request, &mut computer)?;
        Ok(Box::new(MetalDriver::new(computer, Some(plan))))
    }

    fn load(&self, machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        Ok(Box::new(MetalDriver::new(Computer::installed(machine, data)?, None)))
    }

    fn bare_metal(&self) -> Option<&dyn BareMetal> {
        Some(self)
    }
}

impl BareMetal for MetalKind {
    fn check_erase(&self, machine: &MachineDir, data: &Value) -> Result<(), DriverError> {
        login_to_erase(machine, data).map(drop)
    }

    fn erase(&self, machine: &MachineDir, data: &Value) -> Result<bool, DriverError> {
        let Some(shell) = login_to_erase(machine, data)? else { return Ok(false) };
        shell.root("hostos erase --yes").map(|_| true)
    }

    fn for_reinstallation(&self, machine: &MachineDir, data: &Value) -> Result<Value, DriverError> {
        let former_id = Some(machine.id.simple().to_string());
        Ok(Computer {
            stage: Stage::Former,
            former_id,
            picked_key: None,
            ..Computer::installed(machine, data.clone())?
        }
        .data())
    }
}

/// Logs in to erase the computer. Returns `None` if nothing was ever written to it.
fn login_to_erase(machine: &MachineDir, data: &Value) -> Result<Option<Shell>, DriverError> {
    let computer = Computer::load(data.clone())?;
    if computer.stage == Stage::Untouched {
        return Ok(None);
    }
    let name = &machine.name;
    computer.login_as_owner(machine).map(Some).map_err(|error| {
        DriverError::failed(format!("the disk of `{name}` cannot be erased"))
            .source(error)
            .hint(format!("the machine must run: `rmachine start {name}`"))
    })
}

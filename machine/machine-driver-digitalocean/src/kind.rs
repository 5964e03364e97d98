//! The driver's row in rmachine's table.

use clap::{Args, Command};
use machine_core::driver::{Driver, DriverError, MachineDir};
use machine_driver::flags::parse;
use machine_driver::{CreateRequest, DriverInfo, DriverKind, Scope, Sizing};
use serde_json::Value;

use crate::DigitalOceanDriver;
use crate::flags::DigitalOcean;

/// The driver `digitalocean`.
pub const DRIVER: &dyn DriverKind = &Kind;

struct Kind;

impl DriverKind for Kind {
    fn info(&self) -> DriverInfo {
        DriverInfo {
            name: crate::NAME,
            summary: "a DigitalOcean droplet",
            scope: Scope::Machine,
            sizing: Sizing::Other("choose the size of a droplet with `--digitalocean-size`"),
        }
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        Ok(DigitalOcean::augment_args(command))
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        Ok(Box::new(parse::<DigitalOcean>(request.flags)?.driver(&request.machine.name, request.machine.id)?))
    }

    fn load(&self, _machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        Ok(Box::new(DigitalOceanDriver::load(data)?))
    }
}

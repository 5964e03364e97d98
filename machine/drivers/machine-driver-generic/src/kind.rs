//! Defines the entries for `generic` and `none` in rmachine's table of drivers.

use clap::{Arg, ArgMatches, Args, Command};
use machine_core::driver::{Driver, DriverError, MachineDir};
use machine_driver::flags::{invalid, parse};
use machine_driver::{CreateRequest, DriverInfo, DriverKind, Scope, Sizing};
use serde_json::Value;

use crate::flags::Generic;
use crate::{GenericDriver, NoneDriver, named};

/// The driver `generic`.
pub const GENERIC: &dyn DriverKind = &GenericKind;
/// The driver `none`.
pub const NONE: &dyn DriverKind = &NoneKind;

const SIZING: Sizing = Sizing::Other("leave it out: such a machine exists already");

struct GenericKind;

impl DriverKind for GenericKind {
    fn info(&self) -> DriverInfo {
        let summary = "an engine on an existing Linux host, over ssh";
        DriverInfo { name: GenericDriver::NAME, summary, scope: Scope::Daemons, sizing: SIZING }
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        Ok(Generic::augment_args(command))
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        if request.count > 1 {
            return Err(DriverError::check("one host can be only one machine")
                .hint("run `create` once for each host, with its `--generic-ip-address`"));
        }
        let workstation = request.workstation;
        parse::<Generic>(request.flags)?.driver(
            &request.machine.name,
            workstation.requested_arch(),
            workstation.hostbox(),
        )
    }

    fn load(&self, _machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        named::load(data)
    }

    fn takes_from_owner(&self, flags: &ArgMatches) -> bool {
        parse::<Generic>(flags).is_ok_and(|flags| flags.generic_take_over)
    }

    fn login_key(&self, flags: &ArgMatches) -> Result<Option<Vec<u8>>, DriverError> {
        parse::<Generic>(flags)?.login_key().map(Some)
    }
}

struct NoneKind;

impl DriverKind for NoneKind {
    fn info(&self) -> DriverInfo {
        let summary = "an entry for an existing engine";
        DriverInfo { name: NoneDriver::NAME, summary, scope: Scope::Record, sizing: SIZING }
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        let url = Arg::new("url").long("url").value_name("URL").help("URL of the engine");
        Ok(command.next_help_heading("Driver none").arg(url))
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        match request.flags.get_one::<String>("url") {
            Some(url) if !url.is_empty() => Ok(Box::new(NoneDriver::new(url))),
            _ => Err(invalid("--url option is required when no driver is selected")),
        }
    }

    fn load(&self, _machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        Ok(Box::new(NoneDriver::load(data)?))
    }
}

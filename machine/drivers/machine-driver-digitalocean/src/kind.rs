//! Defines the entry for `digitalocean` in rmachine's table of drivers.

use clap::{ArgMatches, Args, Command};
use machine_cloud::{Timing, claims, credentials};
use machine_core::driver::{Driver, DriverError, MachineDir};
use machine_driver::flags::parse;
use machine_driver::{CreateRequest, DriverInfo, DriverKind, Inventory, Scope, Sizing};
use serde::Deserialize as _;
use serde_json::Value;
use uuid::Uuid;

use crate::flags::{DigitalOcean, TOKEN};
use crate::inventory::Account;
use crate::provider::DropletProvider;
use crate::regions::REGIONS;
use crate::{DigitalOceanDriver, DropletConfig, images};

/// The driver `digitalocean`.
pub const DRIVER: &dyn DriverKind = &DigitalOceanKind(Timing::DEFAULT);

/// The `digitalocean` driver with configurable timeouts.
pub struct DigitalOceanKind(pub Timing);

impl DriverKind for DigitalOceanKind {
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
        Ok(Box::new(parse::<DigitalOcean>(request.flags)?.driver(request)?.with_timing(self.0)))
    }

    fn load(&self, machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        Ok(Box::new(DigitalOceanDriver::load_with_token(data, stored_token(machine)?)?.with_timing(self.0)))
    }

    fn login_key(&self, flags: &ArgMatches) -> Result<Option<Vec<u8>>, DriverError> {
        parse::<DigitalOcean>(flags)?.login_key()
    }

    fn inventory(&self, flags: &ArgMatches) -> Result<Box<dyn Inventory>, DriverError> {
        let no_machine = DropletConfig::new("", Uuid::nil(), "");
        Ok(Box::new(Account {
            provider: parse::<DigitalOcean>(flags)?.in_account(no_machine)?,
            timing: self.0,
        }))
    }

    fn uploaded_image(&self, machine: &MachineDir, data: &Value) -> Option<(Uuid, Box<dyn Inventory>)> {
        let config = DropletConfig::deserialize(data).ok()?;
        // After a failed create, the stored region may not be the one that was tried last.
        let regions = [config.region.as_str()].into_iter().chain(REGIONS);
        let id = regions
            .map(|region| images::id_of(&config.image, region))
            .find(|id| claims::exists(machine, *id))?;
        let provider = DropletProvider::new(config, stored_token(machine).ok()?);
        Some((id, Box::new(Account { provider, timing: self.0 })))
    }
}

fn stored_token(machine: &MachineDir) -> Result<Option<String>, DriverError> {
    Ok(credentials::load(machine)?.get(TOKEN).and_then(Value::as_str).map(str::to_owned))
}

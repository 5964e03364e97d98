//! Supports drivers written in any language, as programs named `rmachine-driver-NAME`. The protocol is described in
//! `docs/reference/driver-protocol.md`.

mod client;

use std::time::Duration;

use clap::{ArgMatches, Command};
use machine_cloud::credentials::{self, Secrets};
use machine_cloud::{
    ApiResult, Call, Launch, Power, Provider, Server, ServerDriver, System, stored_settings,
};
use machine_core::driver::{Cancel, Driver, DriverError, MachineDir};
use machine_driver::{CreateRequest, DriverInfo, DriverKind, Inventory, Resource};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::flags::{self, Flag};
use crate::lookup::Program;
use crate::process::{change_timeout, quiet};

const PROTOCOL: u32 = 1;
/// The key under which the flags are stored in the credentials file. They are stored there because any flag may be a
/// secret.
const FLAGS: &str = "Flags";

pub(crate) struct JsonRpcKind {
    pub(crate) program: Program,
}

/// The result of `describe`.
#[derive(Deserialize)]
struct Description {
    protocol: u32,
    #[serde(default)]
    system: System,
    #[serde(default)]
    flags: Vec<Flag>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    system: System,
    /// The id of the release that a [`System::Hostos`] boots.
    release: Option<String>,
}

struct JsonRpcProvider {
    program: Program,
    settings: Settings,
    /// The values of the driver's flags. `None` for a stored machine whose `create` ended before it called the driver.
    flags: Option<Value>,
}

impl JsonRpcKind {
    fn describe(&self) -> Result<Description, DriverError> {
        let cancel = Cancel::default();
        let call = quiet(&cancel);
        let params = json!({ "protocol": PROTOCOL });
        let description: Description =
            client::request(self.program, &call, "describe", &params, call.timing.request)?;
        if description.protocol != PROTOCOL {
            let name = self.program.name;
            let version = description.protocol;
            return Err(DriverError::failed(format!(
                "the driver `{name}` speaks protocol {version}, not {PROTOCOL}"
            )));
        }
        Ok(description)
    }

    fn provider(&self, matches: &ArgMatches) -> Result<JsonRpcProvider, DriverError> {
        let Description { system, flags, .. } = self.describe()?;
        let flags = Some(json!(flags::values(matches, self.program.name, &flags)));
        Ok(JsonRpcProvider { program: self.program, settings: Settings { system, release: None }, flags })
    }
}

impl DriverKind for JsonRpcKind {
    fn info(&self) -> DriverInfo {
        self.program.info()
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        flags::add(command, self.program.name, &self.describe()?.flags)
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        let mut provider = self.provider(request.flags)?;
        // An interrupted create resumes with the flags that it was first given.
        provider.flags = credentials::load(request.machine)?.remove(FLAGS).or(provider.flags);
        if provider.settings.system == System::Hostos {
            provider.settings.release = Some(request.workstation.release(None)?);
        }
        let settings = json!(provider.settings);
        let secrets = Secrets::from_iter([(FLAGS.into(), json!(provider.flags))]);
        Ok(Box::new(ServerDriver::new(self.program.name, provider, request, settings, secrets)))
    }

    fn load(&self, machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        let settings = Settings::deserialize(stored_settings(&data).unwrap_or(&Value::Null))
            .map_err(|_| DriverError::failed(format!("{} did not create this machine", self.program.path)))?;
        let provider = JsonRpcProvider {
            program: self.program,
            settings,
            flags: credentials::load(machine)?.remove(FLAGS),
        };
        Ok(Box::new(ServerDriver::load(self.program.name, provider, data)?))
    }

    fn inventory(&self, matches: &ArgMatches) -> Result<Box<dyn Inventory>, DriverError> {
        Ok(Box::new(self.provider(matches)?))
    }
}

impl JsonRpcProvider {
    fn request<T: DeserializeOwned>(
        &self,
        call: &Call<'_>,
        method: &str,
        mut params: Value,
        limit: Duration,
    ) -> Result<T, DriverError> {
        params["flags"] = json!(self.flags);
        client::request(self.program, call, method, &params, limit)
    }

    fn change(&self, call: &Call<'_>, method: &str, params: Value) -> ApiResult<()> {
        Ok(self.request::<IgnoredAny>(call, method, params, change_timeout()?).map(drop)?)
    }
}

fn params(machine: &MachineDir) -> Value {
    json!({ "machine": { "name": machine.name, "id": machine.id, "directory": machine.dir.to_string_lossy() } })
}

impl Provider for JsonRpcProvider {
    fn system(&self) -> System {
        self.settings.system
    }

    fn check(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        self.change(call, "check", params(machine))
    }

    fn create(&self, call: &Call<'_>, launch: &Launch<'_>) -> ApiResult<()> {
        let release = self.settings.release.as_ref().map(|id| launch.machine.store.join("images").join(id));
        let mut params = params(launch.machine);
        params["store"] = json!(launch.owner.store);
        params["public_key"] = json!(launch.public_key);
        params["ignition"] = json!(launch.ignition);
        params["release"] = json!(release.map(|dir| dir.display().to_string()));
        self.change(call, "create", params)
    }

    fn server(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<Server>> {
        if self.flags.is_none() {
            return Ok(None);
        }
        Ok(self.request(call, "status", params(machine), call.timing.call)?)
    }

    fn power(&self, call: &Call<'_>, machine: &MachineDir, _server: &Server, power: Power) -> ApiResult<()> {
        let method = match power {
            Power::On => "start",
            Power::Shutdown => "stop",
            Power::Off => "kill",
        };
        self.change(call, method, params(machine))
    }

    fn remove(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        if self.flags.is_none() {
            return Ok(());
        }
        self.change(call, "remove", params(machine))
    }
}

impl Inventory for JsonRpcProvider {
    fn list(&self, cancel: &Cancel) -> Result<Vec<Resource>, DriverError> {
        self.request(&quiet(cancel), "list_resources", json!({}), change_timeout()?)
    }

    fn delete(&self, cancel: &Cancel, resource: &Resource) -> Result<(), DriverError> {
        Ok(self.change(&quiet(cancel), "delete_resource", json!({ "resource": resource }))?)
    }
}

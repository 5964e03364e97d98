//! The bridge to docker-machine's driver plugins: their flags, and the driver of one machine.

mod connection;
pub mod gob;
mod provider;
mod session;
mod state;

use clap::Command;
use machine_cloud::credentials::Secrets;
use machine_cloud::{ServerDriver, stored_settings};
use machine_core::driver::{Cancel, Driver, DriverError, MachineDir};
use machine_driver::{CreateRequest, DriverInfo, DriverKind};
use serde_json::json;

use self::connection::Connection;
use self::gob::Value;
use self::provider::Plugin;
use self::state::PluginState;
use crate::flags::{self, Flag, FlagValue, FlagValues};
use crate::lookup::Program;
use crate::process::quiet;

pub(crate) struct PluginKind {
    pub(crate) program: Program,
}

impl PluginKind {
    fn flags(&self) -> Result<Vec<Flag>, DriverError> {
        let cancel = Cancel::default();
        let mut connection = Connection::open(self.program, &quiet(&cancel))?;
        connection.call("SetConfigRaw", &Value::Bytes(br#"{"MachineName":"flag-lookup"}"#.into()))?;
        Ok(connection.get("GetCreateFlags")?.items().iter().filter_map(decode_flag).collect())
    }
}

impl DriverKind for PluginKind {
    fn info(&self) -> DriverInfo {
        self.program.info()
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        flags::add(command, self.program.name, &self.flags()?)
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        let values = flags::values(request.flags, self.program.name, &self.flags()?);
        reject_boot2docker(&values)?;
        let plugin = Plugin { program: self.program, flags: encode_flags(values), adopted: None };
        Ok(Box::new(ServerDriver::new(self.program.name, plugin, request, json!({}), Secrets::new())))
    }

    fn load(&self, _machine: &MachineDir, data: serde_json::Value) -> Result<Box<dyn Driver>, DriverError> {
        let config = if stored_settings(&data).is_none() { data.as_object().cloned() } else { None };
        let adopted = config.map(|config| PluginState { is_created: true, is_uncertain: false, config });
        let plugin = Plugin { program: self.program, flags: Value::Nil, adopted };
        Ok(Box::new(ServerDriver::load(self.program.name, plugin, data)?))
    }
}

fn decode_flag(flag: &Value) -> Option<Flag> {
    let Value::Interface(kind, _) = flag else { return None };
    let value = flag.get("Value");
    let default = match kind.rsplit('.').next()? {
        "BoolFlag" => FlagValue::Bool(false),
        "IntFlag" => FlagValue::Int(value.number()),
        "StringSliceFlag" => FlagValue::List(value.items().iter().map(|item| item.text().into()).collect()),
        _ => FlagValue::Text(value.text().into()),
    };
    let [name, help, env] = ["Name", "Usage", "EnvVar"].map(|field| flag.get(field).text().to_owned());
    Some(Flag { name, help, env, default })
}

/// Encodes the flags as the argument of `SetConfigFromFlags`. Adds empty values for a few of docker-machine's own
/// flags, because plugins read those too.
fn encode_flags(mut values: FlagValues) -> Value {
    values.insert("swarm-master".into(), FlagValue::Bool(false));
    for name in ["swarm-host", "swarm-discovery", "engine-install-url"] {
        values.insert(name.into(), FlagValue::Text(String::new()));
    }
    let entries = values.into_iter().map(|(name, value)| {
        let (kind, value) = match value {
            FlagValue::Bool(value) => ("bool", Value::Bool(value)),
            FlagValue::Int(number) => ("int", Value::Int(number)),
            FlagValue::Text(text) => ("string", Value::String(text)),
            FlagValue::List(items) => {
                ("[]string", Value::List(items.into_iter().map(Value::String).collect()))
            }
        };
        (name, Value::Interface(kind.into(), value.into()))
    });
    let flags = Value::structure("RPCFlags", [("Values", Value::Map(entries.collect()))]);
    Value::Interface("*rpcdriver.RPCFlags".into(), flags.into())
}

/// Fails if the machine would run boot2docker with these flags. Hypervisor plugins use boot2docker unless they are
/// given another image or a machine to clone.
fn reject_boot2docker(values: &FlagValues) -> Result<(), DriverError> {
    let find = |suffix: &str, is_set: bool| {
        values.iter().find(|(name, value)| {
            name.ends_with(suffix) && matches!(value, FlagValue::Text(text) if text.is_empty() != is_set)
        })
    };
    match (find("-boot2docker-url", false), find("-clone-from", true)) {
        (Some((flag, _)), None) => {
            Err(DriverError::check("this driver would boot boot2docker, which has no systemd")
                .hint(format!("name an image with systemd by `--{flag}`, or clone a template")))
        }
        _ => Ok(()),
    }
}

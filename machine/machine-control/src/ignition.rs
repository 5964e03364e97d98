//! The Ignition config of a machine: the generated config, with the user's config merged over it.

use std::path::Path;

use config_file::Parsed;
use hostos_config::{Config, Diagnostic};
use machine_core::ignition::{Identity, Keys, config, merge_settings, set_contents};
use machine_core::ports::ENGINE_PORT;
use serde_json::Value;

use crate::daemon_json;
use crate::engine::host_and_port;
use crate::failure::Failure;
use crate::keys::MachineKeys;
use crate::machine::Machine;

/// The file in a machine's directory with the part of its Ignition config that makes it a cluster member.
pub const MEMBER_CONFIG: &str = "cluster.ign";
/// The file with the user's Ignition config. It is kept in the machine's directory so that the whole config can be
/// rendered again when keys change.
pub const EXTRA: &str = "extra.ign";

/// Reads and validates a user's config.
pub fn read(path: &Path) -> Result<Config, Failure> {
    read_with(path, None)
}

/// Reads and validates a user's config. `files_dir` holds the local files of a Butane config.
pub fn read_with(path: &Path, files_dir: Option<&Path>) -> Result<Config, Failure> {
    let shown = path.display().to_string();
    let bytes = machine_store::read(path).map_err(|error| {
        Failure::from(error).hint("name an Ignition config: `--ignition FILE`").code(Failure::CHECK_FAILED)
    })?;
    let text = text_input::decode(&bytes)
        .map_err(|error| Failure::new(format!("{shown}: {error}")).code(Failure::CHECK_FAILED))?;
    let config = check(&text, path, files_dir).map_err(|failure| failure.code(Failure::CHECK_FAILED))?.config;
    daemon_json::take_out(&config).map_err(|failure| failure.within(&shown).code(Failure::CHECK_FAILED))?;
    Ok(config)
}

/// Returns the user's config that is stored with an existing machine.
pub fn stored(machine: &Machine) -> Result<Option<Config>, Failure> {
    let path = &machine.record.host_options.ignition;
    (!path.is_empty()).then(|| read(&machine.place.store.join(path))).transpose()
}

/// Returns the configuration file of a machine's engine: ours, with the user's settings.
pub(crate) fn engine_settings(machine: &Machine, extra: Option<&Config>) -> Result<Value, Failure> {
    engine_settings_with(machine, &machine.record.host_options.engine_options, extra)
}

/// Returns the engine's configuration file for the given options, instead of the options in the machine's record.
pub fn engine_settings_with(
    machine: &Machine,
    options: &machine_types::EngineOptions,
    extra: Option<&Config>,
) -> Result<Value, Failure> {
    let mut own =
        machine_core::ignition::daemon_json(&machine.record.driver_name, options, engine_port(machine));
    if machine.driver.engine_url().is_some_and(|url| url.contains('[')) {
        // This listens on IPv4 too.
        own["hosts"][1] = format!("tcp://[::]:{}", engine_port(machine)).into();
    }
    if let Some(extra) = extra {
        merge_settings(&mut own, &daemon_json::take_out(extra)?.1);
    }
    Ok(own)
}

/// Returns the machine's whole config as JSON.
pub fn render(machine: &Machine, keys: &MachineKeys, extra: Option<&Config>) -> Result<String, Failure> {
    let record = &machine.record;
    let mut own = config(&Identity {
        name: &record.name,
        id: record.id,
        driver: &record.driver_name,
        engine: &record.host_options.engine_options,
        engine_port: engine_port(machine),
        ca: &keys.ca,
        keys: Keys::Made {
            server_cert: &keys.server.cert,
            server_key: &keys.server.key,
            ssh_host_key: &keys.ssh_host_key,
        },
        ssh_user: machine.driver.login_user(),
        ssh_authorized_key: &keys.ssh_authorized_key,
    });
    let settings = format!("{:#}\n", engine_settings(machine, extra)?);
    set_contents(&mut own, daemon_json::PATH, &settings);
    let extra = extra.map(|extra| daemon_json::overlay(extra, &settings)).transpose()?;
    let member = machine.place.dir.join(MEMBER_CONFIG);
    let member = member.exists().then(|| machine_store::read(&member)).transpose()?;
    if extra.is_none() && member.is_none() {
        return Ok(own.to_string());
    }
    let mut whole = parse("the machine's own config", own.to_string().as_bytes())?;
    if let Some(member) = member {
        whole = hostos_config::merge(&whole, &parse("the cluster's part of the config", &member)?);
    }
    let merged = match extra {
        Some(extra) => hostos_config::merge(&whole, &extra).to_json(),
        None => whole.to_json(),
    };
    // Two valid configs may still be invalid once they are merged.
    parse("the merged config", merged.as_bytes())?;
    Ok(merged)
}

/// Returns the port on which the engine listens inside the machine. A forward may expose it on another port.
pub(crate) fn engine_port(machine: &Machine) -> u16 {
    let direct = machine.driver.has_own_ssh().then(|| machine.driver.engine_url()).flatten();
    direct.as_deref().and_then(host_and_port).map_or(ENGINE_PORT, |(_, port)| port)
}

fn parse(name: &str, bytes: &[u8]) -> Result<Config, Failure> {
    let (config, warnings) =
        hostos_config::parse(bytes, name).map_err(|rejected| Failure::new(rejected.to_string()))?;
    warn(&warnings);
    Ok(config)
}

/// Prints the parts of a config that a machine ignores, with a suggestion where possible.
pub(crate) fn warn(warnings: &[Diagnostic]) {
    for warning in warnings {
        eprintln!("warning: {warning}");
        if !warning.hint.is_empty() {
            eprintln!("hint: {}", warning.hint);
        }
    }
}

/// Parses the text of a user's config in any format, and prints its warnings.
pub fn check(text: &str, path: &Path, files_dir: Option<&Path>) -> Result<Parsed, Failure> {
    let parsed = config_file::parse(text.as_bytes(), path, files_dir).map_err(|rejected| {
        let hint = rejected.first().map(|error| error.hint.as_str()).filter(|hint| !hint.is_empty());
        Failure::new(rejected.to_string()).hint(hint.unwrap_or("fix the config at that place, and try again"))
    })?;
    warn(&parsed.warnings);
    warn(&parsed.ineffective());
    Ok(parsed)
}

//! Stores the secrets that later commands need. They are in an owner-only file beside `config.json`, so `inspect` never
//! prints them. A secret from an environment variable is not stored: later commands read the variable again.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;
use machine_core::driver::{DriverError, MachineDir};
use serde_json::{Map, Value};

const FILE: &str = "credentials.json";

/// Secrets by name.
pub type Secrets = Map<String, Value>;

/// Returns the secrets that were given as command-line flags. Each pair in `flags` is a flag's id and the name to store
/// its secret under.
#[must_use]
pub fn from_command_line(matches: &ArgMatches, flags: &[(&str, &str)]) -> Secrets {
    let typed = flags.iter().filter(|(id, _)| matches.value_source(id) == Some(ValueSource::CommandLine));
    typed.map(|(id, name)| ((*name).to_owned(), matches.get_one::<String>(id).cloned().into())).collect()
}

/// Stores secrets, if there are any.
pub fn save(machine: &MachineDir, secrets: &Secrets) -> Result<(), DriverError> {
    if secrets.is_empty() {
        return Ok(());
    }
    let text = serde_json::to_vec_pretty(secrets).expect("a map is plain JSON");
    machine_store::write_atomic(&machine.dir.join(FILE), &text, 0o600)
        .map_err(|error| DriverError::failed("could not store the credentials").source(error))
}

/// The stored secrets, if there are any.
pub fn load(machine: &MachineDir) -> Result<Secrets, DriverError> {
    let path = machine.dir.join(FILE);
    if !path.exists() {
        return Ok(Secrets::new());
    }
    let failed = || DriverError::failed(format!("could not read {}", path.display()));
    let text = text_input::read(&path).map_err(|error| failed().source(error))?;
    serde_json::from_str(&text).map_err(|error| failed().source(error))
}

/// Returns the given secret, or else the value of the first of `variables` that is set.
pub fn or_from_env(given: Option<&String>, what: &str, variables: &[&str]) -> Result<String, DriverError> {
    let from_env = variables.iter().filter_map(|name| std::env::var(name).ok());
    let secret =
        given.cloned().into_iter().chain(from_env).map(|it| it.trim().to_owned()).find(|it| !it.is_empty());
    secret.ok_or_else(|| {
        DriverError::check(format!("there is no {what}")).hint(format!("set {}", variables.join(" or ")))
    })
}

/// Returns the value of an environment variable, unless it is unset or empty.
#[must_use]
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads the configuration file of a provider's own tool. The environment variable `named_by` gives the file's path. If
/// that variable is unset, the path is `default`, relative to the home directory. A missing file counts as empty.
pub fn tool_config(named_by: &str, default: &str) -> Result<String, DriverError> {
    let in_home = |path: &str| Some(PathBuf::from(variable("HOME")?).join(path));
    let path = match (variable(named_by), default.strip_prefix(".config/").zip(variable("XDG_CONFIG_HOME"))) {
        (Some(path), _) => path.strip_prefix("~/").map_or_else(|| Some(PathBuf::from(&path)), in_home),
        (None, Some((path, dir))) => Some(PathBuf::from(dir).join(path)),
        (None, None) => in_home(default),
    };
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(String::new()) };
    text_input::read(&path)
        .map_err(|error| DriverError::check(format!("could not read {}", path.display())).source(error))
}

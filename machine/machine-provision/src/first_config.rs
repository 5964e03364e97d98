//! Builds the Ignition config for the first boot of an installed disk. It holds the machine's identity, its logins, and
//! the user's config.

use machine_core::driver::{DriverError, MachineDir};
use machine_core::ignition::{SPEC_VERSION, data_url};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Where `create` keeps the config of `--ignition`.
const USERS_CONFIG: &str = "extra.ign";

/// Renders the config with these entries of `passwd.users` and of `storage.files`.
pub fn render(place: &MachineDir, users: &[Value], mut files: Vec<Value>) -> Result<String, DriverError> {
    files.extend([
        file("/etc/hostname", 0o644, &format!("{}\n", place.name.host_name())),
        file("/etc/machine-id", 0o444, &format!("{}\n", place.id.simple())),
    ]);
    let own = json!({
        "ignition": { "version": SPEC_VERSION }, "passwd": { "users": users }, "storage": { "files": files },
    });
    let path = place.dir.join(USERS_CONFIG);
    if !path.exists() {
        return Ok(own.to_string());
    }
    let unusable = || DriverError::failed("the config of `--ignition` is unusable");
    let parse = |bytes: &[u8]| match hostos_config::parse(bytes, USERS_CONFIG) {
        Ok((config, _)) => Ok(config),
        Err(rejected) => Err(unusable().source(rejected.to_string())),
    };
    let extra = parse(&machine_store::read(&path).map_err(|error| unusable().source(error))?)?;
    if extra.storage.files.iter().any(|file| file.path == "/etc/machine-id") {
        return Err(unusable().source("it writes /etc/machine-id, by which rmachine knows the machine"));
    }
    Ok(hostos_config::merge(&parse(own.to_string().as_bytes())?, &extra).to_json())
}

/// Builds an entry of `storage.files`.
#[must_use]
pub fn file(path: &str, mode: u32, text: &str) -> Value {
    json!({ "path": path, "mode": mode, "overwrite": true, "contents": { "source": data_url(text) } })
}

/// Returns a config's digest, by which a repeated command can tell whether the disk already has that config.
#[must_use]
pub fn digest(config: &str) -> String {
    hex::encode(Sha256::digest(config))
}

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
    if extra.ignition.config.replace.source.as_ref().is_some_and(|source| !source.is_empty()) {
        return Err(unusable()
            .source("`ignition.config.replace` would discard the keys by which rmachine logs in")
            .hint("use `ignition.config.merge` instead"));
    }
    Ok(hostos_config::merge(&parse(own.to_string().as_bytes())?, &extra).to_json())
}

/// Returns whether the machine was created with `--ignition`.
#[must_use]
pub fn has_users_config(place: &MachineDir) -> bool {
    place.dir.join(USERS_CONFIG).exists()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_config_may_add_another_config_but_not_replace_ours() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path().to_owned();
        let id = "0".repeat(32).parse().unwrap();
        let place = MachineDir { store: dir.clone(), dir, name: "web".parse().unwrap(), id };
        let render_with = |reference: Value| {
            let extra = json!({ "ignition": { "version": SPEC_VERSION, "config": reference } });
            std::fs::write(place.dir.join(USERS_CONFIG), extra.to_string()).unwrap();
            render(&place, &[json!({ "name": "core", "sshAuthorizedKeys": ["our-key"] })], Vec::new())
        };
        let other = json!({ "source": "https://example.com/a.ign" });
        assert!(render_with(json!({ "merge": [other] })).unwrap().contains("our-key"));
        assert!(render_with(json!({ "replace": other })).is_err());
    }
}

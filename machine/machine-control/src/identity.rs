//! Applies a new identity to a machine's disk. This is needed after a rename, and if the disk came from another
//! machine. At its next boot, the machine reads its name, id, keys and certificates from a second config in its
//! firmware.

use hostos_api::manifest::NEW_IDENTITY;
use hostos_config::Config;
use machine_core::files;
use machine_core::ignition::data_url;
use machine_store::Image;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::context::Context;
use crate::failure::Failure;
use crate::ignition;
use crate::keys::own_keys;
use crate::machine::Machine;

/// The files in a machine's config that hold the machine's identity. The config's other files are not written again,
/// because they may have been changed on the machine since its first boot.
const OWN: [&str; 6] = [
    "/etc/hostname",
    "/etc/machine-id",
    "/etc/docker/ca.pem",
    "/etc/docker/server.pem",
    "/etc/docker/server-key.pem",
    "/etc/ssh/ssh_host_ed25519_key",
];
/// Where the engine keeps its own id.
const ENGINE_ID: &str = "/var/lib/docker/engine-id";

/// Fails if the machine's image is too old to take a new identity.
pub fn require(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let Some(id) = machine.driver.image() else { return Ok(()) };
    let image = Image::find(&context.store, &id)?;
    if image.manifest.features.iter().any(|feature| feature == NEW_IDENTITY) {
        return Ok(());
    }
    let name = &machine.record.name;
    Err(Failure::new(format!(
        "the image {id} of machine `{name}` is too old to take another name and other keys"
    ))
    .hint(format!("change it to a newer one first: `rmachine upgrade {name}`")))
}

/// Writes the machine's configs with its current name and keys, creating any missing keys. `extra` is the user's
/// config. `new` means that the disk came from another machine, so the engine also gets a new id.
pub fn write(context: &Context, machine: &Machine, extra: Option<&Config>, new: bool) -> Result<(), Failure> {
    let keys = own_keys(context, machine)?;
    let config = ignition::render(machine, &keys, extra)?;
    let mut identity = only_identity(&config);
    let path = machine.place.dir.join(files::IDENTITY);
    let engine =
        if new { Some(engine_id()) } else { kept_engine_id(&std::fs::read(&path).unwrap_or_default()) };
    if let (Some(engine), Some(files)) = (engine, identity["storage"]["files"].as_array_mut()) {
        files.push(engine);
    }
    for (file, text) in [(files::CONFIG, config), (files::IDENTITY, identity.to_string())] {
        machine_store::write_atomic(&machine.place.dir.join(file), text.as_bytes(), 0o600)?;
    }
    Ok(())
}

fn engine_id() -> Value {
    json!({
        "path": ENGINE_ID, "mode": 0o644, "overwrite": true,
        "contents": { "source": data_url(&format!("{}\n", Uuid::new_v4())) },
    })
}

/// Returns the engine id's file entry from an earlier identity config. The entry must be kept, because the machine may
/// not have applied that config yet.
fn kept_engine_id(identity: &[u8]) -> Option<Value> {
    let identity: Value = serde_json::from_slice(identity).ok()?;
    identity["storage"]["files"].as_array()?.iter().find(|file| file["path"] == ENGINE_ID).cloned()
}

/// Extracts the identity files from a machine's config.
fn only_identity(config: &str) -> Value {
    let config: Value = serde_json::from_str(config).expect("it was made as JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let is_own = |file: &Value| OWN.iter().any(|path| file["path"] == *path);
    let files: Vec<Value> = list(&config["storage"]["files"]).into_iter().filter(is_own).collect();
    let users =
        list(&config["passwd"]["users"]).into_iter().filter(|user| user["sshAuthorizedKeys"].is_array());
    let users: Vec<Value> = users
        .map(|user| json!({ "name": user["name"], "sshAuthorizedKeys": user["sshAuthorizedKeys"] }))
        .collect();
    json!({
        "ignition": { "version": config["ignition"]["version"] },
        "passwd": { "users": users },
        "storage": { "files": files },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_touches_nothing_but_names_and_keys() {
        let config = json!({
            "ignition": { "version": "3.3.0" },
            "passwd": { "users": [
                { "name": "core", "sshAuthorizedKeys": ["a"], "groups": ["x"], "passwordHash": "y" }, { "name": "b" },
            ] },
            "storage": { "files": [{ "path": "/etc/hostname" }, { "path": "/etc/motd" }], "links": [{}] },
            "systemd": { "units": [{}] },
        });
        let identity = only_identity(&config.to_string());
        assert_eq!(identity["storage"], json!({ "files": [{ "path": "/etc/hostname" }] }));
        assert_eq!(identity["passwd"]["users"], json!([{ "name": "core", "sshAuthorizedKeys": ["a"] }]));
        assert!(identity["systemd"].is_null());
        assert_eq!(kept_engine_id(identity.to_string().as_bytes()), None);
        let engine = engine_id();
        let of_a_copy = json!({ "storage": { "files": [engine] } });
        assert_eq!(kept_engine_id(of_a_copy.to_string().as_bytes()), Some(engine));
    }
}

//! `/etc/docker/daemon.json`, which a machine's own config and its user's may both have.
//!
//! Ignition would replace one by the other, and the engine would lose its TLS settings. So the two are joined: on the
//! workstation if the config holds the file, and on the machine if it has to be fetched.

use serde_json::{Map, Value};

/// The engine's file.
pub const PATH: &str = "/etc/docker/daemon.json";

/// If a config writes this file, the machine joins what arrives at [`PATH`] to it.
pub const BASE: &str = "/etc/docker/daemon.base.json";

/// Where the machine keeps what arrived, for when rmachine writes [`PATH`] again.
pub const DELIVERED: &str = "/etc/docker/daemon.ignition.json";

/// Settings that a machine cannot do without: who may connect to its engine, and how that proves itself.
pub const FIXED: [&str; 5] = ["tls", "tlsverify", "tlscacert", "tlscert", "tlskey"];

/// Adds the user's settings to the machine's. Lists and maps are joined, [`FIXED`] stays, and the rest is replaced.
pub fn join(own: &mut Map<String, Value>, user: &Map<String, Value>) {
    for (key, value) in user.iter().filter(|(key, _)| !FIXED.contains(&key.as_str())) {
        match (own.get_mut(key), value) {
            (Some(Value::Array(all)), Value::Array(more)) => {
                for entry in more {
                    if !all.contains(entry) {
                        all.push(entry.clone());
                    }
                }
            }
            (Some(Value::Object(all)), Value::Object(more)) => all.extend(more.clone()),
            _ => drop(own.insert(key.clone(), value.clone())),
        }
    }
}

/// The settings of such a file. Objects that were appended to each other are joined.
///
/// # Errors
/// Why it is not valid, as a message.
pub fn parse(bytes: &[u8]) -> Result<Map<String, Value>, String> {
    let text = text_input::decode(bytes).map_err(|error| error.to_string())?;
    let mut settings = Map::new();
    for value in serde_json::Deserializer::from_str(&text).into_iter() {
        match value.map_err(|error| format!("it is not valid JSON: {error}"))? {
            Value::Object(first) if settings.is_empty() => settings = first,
            Value::Object(more) => join(&mut settings, &more),
            _ => return Err("it is not a JSON object".into()),
        }
    }
    Ok(settings)
}

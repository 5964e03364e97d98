//! Merges `/etc/docker/daemon.json` when both the machine's generated config and the user's config contain it.
//!
//! Ignition would replace one file with the other, and the engine would lose its TLS settings. So the two files are
//! merged. This happens on the workstation if the user's file is inline, and on the machine if it has to be fetched.

use serde_json::{Map, Value};

/// The path of the engine's settings.
pub const PATH: &str = "/etc/docker/daemon.json";

/// The path of the machine's base settings for the engine. If a config writes this file, the machine reads the
/// `daemon.json` that was delivered to [`PATH`], and merges it into the base settings.
pub const BASE: &str = "/etc/docker/daemon.base.json";

/// The path of a copy of the user's engine settings as they were before the merge. rmachine needs this copy when it
/// rewrites [`PATH`].
pub const DELIVERED: &str = "/etc/docker/daemon.ignition.json";

/// The settings that a user cannot override, because they authenticate the engine and its clients.
pub const FIXED: [&str; 5] = ["tls", "tlsverify", "tlscacert", "tlscert", "tlskey"];

/// Merges the user's settings into the machine's. Lists and maps are combined, the keys in [`FIXED`] keep their values,
/// and other values are replaced.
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

/// Parses a `daemon.json`. Concatenated objects are merged.
///
/// # Errors
/// Returns a message that explains why the file is invalid.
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

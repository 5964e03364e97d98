//! Parses daemon.json, and merges it with the flags as dockerd does.
//!
//! A setting that is given both as a flag and in the file is an error, and so is an unknown key.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::table::{self, Kind, Support};

/// Settings by their key in daemon.json.
pub type Settings = BTreeMap<&'static str, Value>;

/// Reads daemon.json.
///
/// # Errors
/// Fails for invalid JSON, an unknown key, or a value of the wrong type.
pub fn parse(bytes: &[u8]) -> Result<Settings, String> {
    let text = text_input::decode(bytes).map_err(|e| e.to_string())?;
    if text.trim().is_empty() {
        return Ok(Settings::new());
    }
    let object: Map<String, Value> = serde_json::from_str(&text)
        .map_err(|e| if e.is_eof() { "unexpected EOF".to_owned() } else { format!("invalid JSON: {e}") })?;
    let unknown: Vec<&str> = unknown_keys(&object).collect();
    if !unknown.is_empty() {
        return Err(format!(
            "the following directives don't match any configuration option: {}",
            unknown.join(", ")
        ));
    }
    let mut settings = Settings::new();
    for (key, value) in flattened(object) {
        let Some(option) = table::by_key(&key) else { continue };
        check_type(&key, &value, option.kind)?;
        settings.insert(option.key, value);
    }
    Ok(settings)
}

/// Returns the unknown keys, including those inside `proxies`.
pub fn unknown_keys(object: &Map<String, Value>) -> impl Iterator<Item = &str> {
    let proxies = object.get("proxies").and_then(Value::as_object).into_iter().flat_map(|p| p.keys());
    object.keys().chain(proxies).map(String::as_str).filter(|key| table::by_key(key).is_none())
}

/// Moves the members of `proxies` to the top level, because each is a separate flag.
fn flattened(mut object: Map<String, Value>) -> Map<String, Value> {
    if let Some(Value::Object(proxies)) = object.remove("proxies") {
        object.extend(proxies);
    }
    object
}

fn check_type(key: &str, value: &Value, kind: Kind) -> Result<(), String> {
    let (fits, wanted) = match kind {
        Kind::Bool => (value.is_boolean(), "bool"),
        // dockerd takes sizes as text or number.
        Kind::Text => (value.is_string() || (key == "default-shm-size" && value.is_number()), "string"),
        Kind::Number => (value.is_i64(), "int"),
        // default-ulimits is an object of objects.
        Kind::List => (value.is_array() || key == "default-ulimits" && value.is_object(), "[]string"),
        Kind::Map | Kind::Nested => (value.is_object(), "map[string]string"),
    };
    if fits || value.is_null() {
        return Ok(());
    }
    let got = match value {
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        _ => "object",
    };
    Err(format!("json: cannot unmarshal {got} into Go struct field Config.{key} of type {wanted}"))
}

/// Merges the settings from flags and from the file.
///
/// # Errors
/// Fails if a setting is given both as a flag and in the file.
pub fn merge(mut flags: Settings, mut file: Settings) -> Result<Settings, String> {
    // The usual unit drop-in passes a socket that the machine's configuration file already lists. Do not treat that as
    // a conflict.
    if let (Some(Value::Array(given)), Some(Value::Array(known))) = (flags.get("hosts"), file.get("hosts"))
        && given.iter().all(|host| known.contains(host))
    {
        flags.remove("hosts");
    }
    let both: Vec<String> = flags
        .iter()
        .filter_map(|(key, flag)| {
            let in_file = file.get(key)?;
            Some(format!("{key}: (from flag: {}, from file: {})", go_text(flag), go_text(in_file)))
        })
        .collect();
    if !both.is_empty() {
        return Err(format!(
            "the following directives are specified both as a flag and in the configuration file: {}",
            both.join(", ")
        ));
    }
    file.extend(flags);
    file.retain(|_, v| !v.is_null());
    if file.contains_key("graph") && file.contains_key("data-root") {
        return Err(r#"cannot specify both "--graph" and "--data-root" option"#.into());
    }
    if let Some(root) = file.remove("graph") {
        file.insert("data-root", root);
    }
    Ok(file)
}

/// A value as Go's `%v` prints it.
fn go_text(value: &Value) -> String {
    match value {
        Value::String(s) => s.clone(),
        Value::Array(list) => format!("[{}]", list.iter().map(go_text).collect::<Vec<_>>().join(" ")),
        Value::Object(map) => {
            let pairs: Vec<String> = map.iter().map(|(k, v)| format!("{k}:{}", go_text(v))).collect();
            format!("map[{}]", pairs.join(" "))
        }
        other => other.to_string(),
    }
}

/// Rejects the settings that engined does not support. Returns log messages for the settings that have no effect.
pub(crate) fn check_support(settings: &Settings) -> Result<Vec<String>, String> {
    let mut notes = Vec::new();
    for (key, value) in settings {
        let Some(option) = table::by_key(key) else { continue };
        match option.support {
            Support::Works => {}
            Support::Idle(_) if is_nothing(value) => {}
            Support::Idle(why) => notes.push(format!("--{} has no effect: {why}", option.flag)),
            Support::Only(good, _) if go_text(value) == good => {}
            // An unsupported option is accepted if its value requests nothing.
            Support::Only(..) | Support::Refused(_) if is_nothing(value) => {}
            Support::Only(_, why) | Support::Refused(why) => {
                return Err(format!("--{} is not supported: {why}", option.flag));
            }
        }
    }
    Ok(notes)
}

fn is_nothing(value: &Value) -> bool {
    match value {
        Value::String(s) => s.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Number(n) => n.as_i64() == Some(0),
        _ => false,
    }
}

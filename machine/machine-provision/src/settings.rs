//! The engine's settings on a host that may have its own `daemon.json`. That file is never written. The engine reads
//! `/etc/docker/rmachine.json` instead, in which the machine's settings override the host's.

use engine_options::Config;
use serde_json::{Map, Value};

/// The path of the host's own settings file. The machine's Ignition config uses the same path for the machine's
/// settings.
pub(crate) const HOST_FILE: &str = "/etc/docker/daemon.json";
/// The settings file that the engine reads.
pub(crate) const OWN_FILE: &str = "/etc/docker/rmachine.json";

/// Returns the contents of [`OWN_FILE`], and a warning for each of the host's settings that does not apply.
pub(crate) fn merge(own: &[u8], host: &str) -> (Vec<u8>, Vec<String>) {
    let host = host.trim_start_matches('\u{feff}').trim();
    let (mut merged, host): (Map<String, Value>, Map<String, Value>) =
        match (serde_json::from_slice(own), serde_json::from_str(host)) {
            (Ok(own), Ok(host)) => (own, host),
            (_, Err(error)) if !host.is_empty() => {
                return (own.to_vec(), vec![format!("{HOST_FILE} is ignored: {error}")]);
            }
            _ => return (own.to_vec(), Vec::new()),
        };
    let mut warnings = Vec::new();
    for (key, value) in host {
        let mut candidate = merged.clone();
        let added = match (candidate.get_mut(&key), value) {
            (Some(own), value) if *own == value => continue,
            // `hosts` is not merged, because the host's list may name a port that is meant to be served without TLS.
            (Some(Value::Array(all)), Value::Array(mut more)) if key != "hosts" => {
                more.retain(|item| !all.contains(item));
                all.splice(..0, more);
                check(&candidate)
            }
            (None, value) if !machine_core::ignition::FIXED.contains(&key.as_str()) => {
                candidate.insert(key.clone(), value);
                check(&candidate)
            }
            _ => Err("rmachine sets it".into()),
        };
        match added {
            Ok(()) => merged = candidate,
            Err(reason) => warnings.push(format!("`{key}` in {HOST_FILE} is ignored: {reason}")),
        }
    }
    (format!("{:#}\n", Value::Object(merged)).into_bytes(), warnings)
}

/// Checks whether the engine would start with these settings.
fn check(settings: &Map<String, Value>) -> Result<(), String> {
    let settings = engine_options::parse(Value::Object(settings.clone()).to_string().as_bytes())?;
    Config::new(&settings, &|_| None).map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_hosts_settings_apply_unless_they_conflict_or_are_unknown() {
        let mut own = machine_core::ignition::daemon_json("generic", &Default::default(), 2376);
        let host = json!({
            "data-root": "/srv/docker", "labels": ["rack=1"], "hosts": ["tcp://0.0.0.0:2375"], "tls": false, "colour": 1,
        });
        let (merged, warnings) = merge(own.to_string().as_bytes(), &host.to_string());
        own["data-root"] = json!("/srv/docker");
        own["labels"] = json!(["rack=1", "provider=generic"]);
        assert_eq!(serde_json::from_slice::<Value>(&merged).unwrap(), own);
        let mut ignored: Vec<&str> = warnings.iter().filter_map(|text| text.split('`').nth(1)).collect();
        ignored.sort_unstable();
        assert_eq!(ignored, ["colour", "hosts", "tls"]);
        assert_eq!(merge(b"{}", "\n"), (b"{}".to_vec(), Vec::new()));
        assert!(merge(b"{}", "{").1[0].contains("line 1"));
    }
}

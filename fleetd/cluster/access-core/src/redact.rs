//! Hides the fields of an engine's documents that usually hold secrets.

use serde_json::Value;

use crate::Role;
use crate::stacks::{STACK_LABEL, Scope};

const HIDDEN: &str = "<hidden>";

/// Whether the answer to a `GET` of this path must pass through [`hide_secrets`].
pub fn applies(role: Role, path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match segments[..] {
        _ if role == Role::Admin => false,
        // Redact services only for read-only users, because `docker service update` would write the redacted values
        // back.
        ["services"] | ["services", _] => role == Role::Read,
        ["_ping" | "events" | "metrics"]
        | ["containers", _, .., "logs" | "stats"]
        | ["services" | "tasks", _, "logs"] => false,
        _ => true,
    }
}

/// Hides possible secrets at any depth of a JSON document: the values of variables, the content of configs, mount and
/// log options, the output of health checks, and proxy settings.
pub fn hide_secrets(document: &mut Value) {
    match document {
        Value::Array(items) => items.iter_mut().for_each(hide_secrets),
        Value::Object(fields) => fields.iter_mut().for_each(|(name, value)| hide_field(name, value)),
        _ => {}
    }
}

/// Hides the secrets of those services that `scope` does not own. `document` is one service or a list of services.
pub fn hide_foreign_secrets(scope: &Scope, document: &mut Value) {
    match document {
        Value::Array(services) => services.iter_mut().for_each(|it| hide_foreign_secrets(scope, it)),
        service if !scope.owns(service["Spec"]["Labels"][STACK_LABEL].as_str()) => hide_secrets(service),
        _ => {}
    }
}

fn hide_field(name: &str, value: &mut Value) {
    match (name, value) {
        ("Env", Value::Array(variables)) => {
            for variable in variables {
                let name = variable.as_str().and_then(|text| text.split('=').next()).unwrap_or_default();
                *variable = format!("{name}={HIDDEN}").into();
            }
        }
        // Clients decode `Data` as base64, so it is emptied instead of being replaced by the placeholder.
        ("Data", Value::String(text)) => text.clear(),
        ("o" | "Output" | "HttpProxy" | "HttpsProxy", Value::String(text)) if !text.is_empty() => {
            *text = HIDDEN.into()
        }
        ("LogConfig" | "LogDriver", Value::Object(fields)) => {
            let options = fields.values_mut().filter_map(Value::as_object_mut).flatten();
            options.for_each(|(_, option)| *option = HIDDEN.into());
        }
        (_, other) => hide_secrets(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_names_stay() {
        let mut document = serde_json::json!([{
            "PreviousSpec": { "Env": ["PASSWORD=sesame=1"], "Data": "sesame" },
            "LogConfig": { "Type": "splunk", "Config": { "token": "sesame" } },
            "Health": { "Log": [{ "Output": "sesame" }] },
            "Options": { "o": "password=sesame" },
        }]);
        hide_secrets(&mut document);
        let text = document.to_string();
        assert!(!text.contains("sesame") && text.contains("PASSWORD=") && text.contains("splunk"), "{text}");
    }

    #[test]
    fn an_object_with_the_name_of_a_stream_is_not_one() {
        for path in ["/services/logs", "/configs/logs", "/volumes/a/logs", "/containers/logs/json"] {
            assert!(applies(Role::Read, path), "{path}");
        }
    }
}

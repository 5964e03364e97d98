//! Merges the services of several stack files by the stock client's rules, which differ from those of `docker compose`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::spec::items;

/// Merges `new`, the value of the field `name`, into `old`.
pub(super) fn merge(name: &str, old: &mut Value, new: &Value, warnings: &mut Vec<String>) {
    let identity = match name {
        "Mounts" => "Target",
        "Ports" => "PublishedPort",
        "secrets" | "configs" => "source",
        _ => "",
    };
    let is_other_driver = name == "LogDriver"
        && new["Name"].is_string()
        && old["Name"].is_string()
        && old["Name"] != new["Name"];
    let is_empty = new.is_null() || [json!(""), json!(0), json!(0.0), json!(false), json!([])].contains(new);
    match (old, new) {
        (old, _) if old.is_null() || is_other_driver => *old = new.clone(),
        // Duplicates are removed even if the later file has no entries for this list.
        (Value::Array(old), _) if !identity.is_empty() => {
            let key =
                |item: &Value| (item[identity].as_u64().unwrap_or(0), crate::display::text(&item[identity]));
            let mut unique = BTreeMap::new();
            for item in old.drain(..) {
                if let Some(lost) = unique.insert(key(&item), item) {
                    warnings
                        .push(format!("Merging files keeps one entry for each {identity}, and drops {lost}"));
                }
            }
            unique.extend(items(new).iter().map(|item| (key(item), item.clone())));
            old.extend(unique.into_values());
        }
        (Value::Object(old), Value::Object(new))
            if matches!(name, "Labels" | "Options" | "Sysctls" | "ulimits") =>
        {
            old.extend(new.clone());
        }
        (Value::Object(old), _) => {
            for key in new.as_object().into_iter().flat_map(|new| new.keys()) {
                old.entry(key).or_insert(Value::Null);
            }
            for (key, field) in old {
                // The keys of `env` and `networks` are chosen by the user, so they must not trigger the rules for field
                // names.
                let inner = if matches!(name, "env" | "networks") { "" } else { key.as_str() };
                merge(inner, field, &new[key], warnings);
            }
        }
        (old, Value::Number(_)) if matches!(name, "replicas" | "MaxAttempts" | "Parallelism" | "Retries") => {
            *old = new.clone();
        }
        _ if is_empty => {}
        (Value::Array(old), Value::Array(new)) if !matches!(name, "Args" | "Command" | "Aliases") => {
            old.extend_from_slice(new);
        }
        (old, _) => *old = new.clone(),
    }
}

//! What an update changes in a service, for the plan. Values that may be passwords are never shown.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;
use swarm_api::settings::KEY as SETTINGS_KEY;

use crate::fields::{entries, is_zero, text};

/// The fields of a spec that have a name in Compose, and whether their values may be shown. Other fields keep the API's
/// name and are shown.
const NAMES: &[(&str, &str, bool)] = &[
    ("Mode.Replicated.Replicas", "replicas", true),
    ("Labels", "deploy label", false),
    ("EndpointSpec.Ports", "port", true),
    ("TaskTemplate.ContainerSpec.Args", "command", false),
    ("TaskTemplate.ContainerSpec.Command", "entrypoint", false),
    ("TaskTemplate.ContainerSpec.Configs", "config", true),
    ("TaskTemplate.ContainerSpec.Env", "environment", false),
    ("TaskTemplate.ContainerSpec.Healthcheck.Test", "healthcheck test", false),
    ("TaskTemplate.ContainerSpec.Healthcheck", "healthcheck", true),
    ("TaskTemplate.ContainerSpec.Image", "image", true),
    ("TaskTemplate.ContainerSpec.Labels.rmachine.files", "mounted files", false),
    ("TaskTemplate.ContainerSpec.Labels.rmachine.image-id", "image's content", false),
    ("TaskTemplate.ContainerSpec.Labels.rmachine.image-source", "image's content", false),
    ("TaskTemplate.ContainerSpec.Labels", "label", false),
    ("TaskTemplate.ContainerSpec.Mounts", "mount", true),
    ("TaskTemplate.ContainerSpec.Privileges.Seccomp.Profile", "seccomp profile", false),
    ("TaskTemplate.ContainerSpec.Secrets", "secret", true),
    ("TaskTemplate.ContainerSpec.Sysctls.rmachine.container.Files", "mounted files at", false),
    ("TaskTemplate.ContainerSpec.Sysctls.rmachine.container.Seeds", "first content of", false),
    ("TaskTemplate.ContainerSpec.Sysctls.rmachine.container", "", true),
    ("TaskTemplate.ContainerSpec", "", true),
    ("TaskTemplate.LogDriver.Options", "logging option", false),
    ("TaskTemplate.Networks", "network", true),
    ("TaskTemplate", "", true),
];
/// The fields in which 0 or false differs from no value.
const OPTIONAL: [&str; 6] =
    [".Init", ".MemorySwappiness", ".Replicas", ".RestartPolicy.Delay", ".StopGracePeriod", ".SwapBytes"];
/// The most characters of a value that are shown.
const SHOWN_LENGTH: usize = 100;

/// One field in which two specs differ.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The field, such as `image` or `environment TZ`.
    pub field: String,
    /// What happens to it, such as `added` or `2 → 3`.
    pub change: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.field, self.change)
    }
}

/// Compares two service specs. A field that is absent equals one that is empty. The ids of configs and secrets do not
/// count, nor does the order of variables, mounts, ports and networks.
pub fn differences(wanted: &Value, deployed: &Value) -> Vec<Difference> {
    let [new, old] = [wanted, deployed].map(|spec| {
        let mut leaves = BTreeMap::new();
        flatten(spec, "", &mut leaves);
        leaves
    });
    let mut found = Vec::new();
    // The items that one side lacks. Their fields need no lines of their own.
    let mut whole_items: Vec<String> = Vec::new();
    for path in new.keys().chain(old.keys()).collect::<BTreeSet<_>>() {
        let is_item = old.get(path).or(new.get(path)).is_some_and(Value::is_null);
        if !is_item && whole_items.iter().any(|item| path.starts_with(item)) {
            continue;
        }
        if is_item && old.contains_key(path) != new.contains_key(path) {
            whole_items.push(format!("{path}."));
        }
        let (field, is_shown) = name(path);
        let change =
            match (old.get(path).map(|old| show(path, old)), new.get(path).map(|new| show(path, new))) {
                _ if old.get(path) == new.get(path) => continue,
                (Some(old), Some(new)) if is_shown => format!("{old} → {new}"),
                (Some(_), Some(_)) => "changed".to_owned(),
                (None, Some(new)) if is_shown && !new.is_empty() => format!("set to {new}"),
                (None, _) => "added".to_owned(),
                (_, None) => "removed".to_owned(),
            };
        let difference = Difference { field, change };
        if found.last() != Some(&difference) {
            found.push(difference);
        }
    }
    found
}

/// Collects the values of a spec by their dotted paths. A null marks an item of a list, such as a mount.
fn flatten(value: &Value, path: &str, leaves: &mut BTreeMap<String, Value>) {
    let inner = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    let field = path.rsplit('.').next().unwrap_or_default();
    match value {
        Value::Object(_) => {
            if path.starts_with("Mode.") {
                leaves.insert("Mode".to_owned(), field.into());
            }
            for (key, value) in
                entries(value).into_iter().filter(|(key, _)| !["ConfigID", "SecretID"].contains(key))
            {
                if key == SETTINGS_KEY
                    && let Ok(settings @ Value::Object(_)) = serde_json::from_str(&text(value))
                {
                    flatten(&settings, &inner(key), leaves);
                } else if ["Labels", "Options", "Sysctls", "Tmpfs"].contains(&field) {
                    leaves.insert(inner(key), value.clone());
                } else {
                    flatten(value, &inner(key), leaves);
                }
            }
        }
        Value::Array(items) if field == "Env" => {
            for line in items.iter().map(text) {
                leaves.insert(inner(line.split('=').next().unwrap_or_default()), line.into());
            }
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            for (index, item) in items.iter().enumerate() {
                let (identity, rest) = identify(item).unwrap_or_else(|| (index.to_string(), item.clone()));
                leaves.insert(inner(&identity), Value::Null);
                flatten(&rest, &inner(&identity), leaves);
            }
        }
        Value::Null => {}
        _ if is_zero(value) && !OPTIONAL.iter().any(|ending| path.ends_with(ending)) => {}
        _ => _ = leaves.insert(path.to_owned(), value.clone()),
    }
}

/// Splits an item of a list into what identifies it to the user, and its other fields.
fn identify(item: &Value) -> Option<(String, Value)> {
    let mut rest = item.as_object()?.clone();
    let identity = if let Some(target) = rest.remove("TargetPort") {
        let published = rest.remove("PublishedPort").unwrap_or(0.into());
        format!("{published}:{target}/{}", text(&rest.remove("Protocol").unwrap_or("tcp".into())))
    } else if let Some(file) = rest.get_mut("File").and_then(Value::as_object_mut) {
        text(&file.remove("Name")?)
    } else {
        text(&rest.remove("Target").or_else(|| rest.remove("Name"))?)
    };
    Some((identity, rest.into()))
}

fn name(path: &str) -> (String, bool) {
    for (start, name, is_shown) in NAMES {
        if let Some(rest) = path.strip_prefix(start).filter(|rest| rest.is_empty() || rest.starts_with('.')) {
            // The options of a network filesystem can hold its password.
            let is_shown = *is_shown && !rest.contains(".DriverConfig.Options.");
            return (
                format!("{name} {}", rest.strip_prefix('.').unwrap_or(rest)).trim().to_owned(),
                is_shown,
            );
        }
    }
    (path.to_owned(), true)
}

fn show(path: &str, value: &Value) -> String {
    let is_duration = ["Delay", "GracePeriod", "Interval", "Monitor", "StartPeriod", "Timeout", "Window"]
        .iter()
        .any(|ending| path.ends_with(ending));
    let shown = match value.as_i64() {
        Some(nanos) if is_duration => go_duration::format_nanos(nanos),
        Some(bytes @ 1..) if path.ends_with("Bytes") || path.ends_with("ShmSize") => {
            engine_api::size::binary(bytes.unsigned_abs())
        }
        Some(mode) if path.ends_with(".Mode") => format!("0{mode:o}"),
        _ => text(value),
    };
    match shown.char_indices().nth(SHOWN_LENGTH) {
        Some((end, _)) => format!("{}…", &shown[..end]),
        None => shown,
    }
}

//! Expands Go templates in a container's environment, host name and mounts, and in secrets and configs.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use go_template::{Missing, Template};
use serde_json::{Value, json};
use swarm_api::{ContainerSpec, Labels, NodeDescription, node_id};

use crate::{State, TaskRecord};

/// The template functions available in secrets and configs. Each looks up a value by name.
const LOOKUPS: [&str; 3] = ["secret", "config", "env"];

/// The values of the template fields `.Service`, `.Node` and `.Task`.
pub struct Context<'a> {
    task: &'a TaskRecord,

    node: Option<&'a NodeDescription>,
    /// The template data. It is built on first use, since most tasks have no template.
    value: OnceCell<Value>,
}

impl<'a> Context<'a> {
    /// Creates the context of a task that has a machine.
    pub fn of(state: &'a State, task: &'a TaskRecord) -> Self {
        let node = task.machine.as_ref().and_then(|machine| Some(&state.presence(machine)?.description));
        Self::new(task, node)
    }

    pub(crate) fn new(task: &'a TaskRecord, node: Option<&'a NodeDescription>) -> Self {
        Self { task, node, value: OnceCell::new() }
    }

    /// Expands the fields that may hold templates. The error is Docker's.
    pub(crate) fn expand_container(&self, container: &mut ContainerSpec) -> Result<(), String> {
        let expand = |what: &str, text: &mut String| -> Result<(), String> {
            *text = self
                .expand(text)
                .map_err(|error| format!("expanding {what} failed: expanding {what} {text:?}: {error}"))?;
            Ok(())
        };
        container.env.iter_mut().try_for_each(|variable| expand("env", variable))?;
        for mount in &mut container.mounts {
            let options = mount.volume_options.iter_mut().flat_map(|volume| {
                let of_driver =
                    volume.driver_config.iter_mut().flat_map(|driver| driver.options.values_mut());
                volume.labels.values_mut().chain(of_driver)
            });
            options
                .chain([&mut mount.source, &mut mount.target])
                .try_for_each(|text| expand("mounts", text))?;
        }
        expand("hostname", &mut container.hostname)
    }

    /// Expands the templates in one field.
    pub(crate) fn expand(&self, text: &str) -> Result<String, String> {
        if text.contains("{{") { self.fill(text, &Value::Null) } else { Ok(text.to_owned()) }
    }

    /// Expands the templates in a secret or config. `secrets` and `configs` hold the content of the task's secrets and
    /// configs, keyed by target name.
    pub fn expand_file(&self, text: &str, secrets: &Labels, configs: &Labels) -> Result<String, String> {
        let mut container = self.task.spec.container_spec.clone().unwrap_or_default();
        self.expand_container(&mut container)?;
        let env: BTreeMap<_, _> =
            container.env.iter().filter_map(|variable| variable.split_once('=')).collect();
        let lookups = json!({ "secret": secrets, "config": configs, "env": env });
        self.fill(&lookups_as_methods(text, &lookups)?, &lookups)
    }

    fn fill(&self, text: &str, methods: &Value) -> Result<String, String> {
        let value = self.value.get_or_init(|| {
            let task = self.task;
            let node = self.node.cloned().unwrap_or_default();
            json!({
                "Service": { "ID": task.service_id, "Name": task.service_name, "Labels": task.service_labels },
                "Node": {
                    "ID": node_id(task.machine.as_deref().unwrap_or_default()),
                    "Hostname": node.hostname,
                    "Platform": { "OS": node.platform.os, "Architecture": node.platform.architecture },
                },
                "Task": { "ID": task.id, "Name": task.name(), "Slot": task.slot.to_string() },
            })
        });
        Template::parse(text)
            .and_then(|template| template.fill_with(value, Missing::Error, methods))
            .map_err(|error| error.to_string())
    }
}

/// Rewrites `{{secret "x"}}` to `{{.secret "x"}}`, because `go-template` has a fixed set of functions but allows custom
/// methods.
fn lookups_as_methods(mut rest: &str, lookups: &Value) -> Result<String, String> {
    let mut output = String::new();
    let mut in_action = false;
    while !rest.is_empty() {
        let length =
            if in_action { token_length(rest) } else { rest.find("{{").map_or(rest.len(), |at| at + 2) };
        let token;
        (token, rest) = rest.split_at(length);
        if in_action && LOOKUPS.contains(&token) {
            let target = rest.trim_start().strip_prefix('"').and_then(|text| text.split('"').next());
            if let Some(target) = target.filter(|target| token != "env" && lookups[token][*target].is_null())
            {
                return Err(format!("{token} target {target} not found"));
            }
            output.push('.');
        }
        output.push_str(token);
        in_action = token != "}}";
    }
    Ok(output)
}

/// Returns the length of the first token inside a template action: a comment, string, word or symbol.
fn token_length(text: &str) -> usize {
    let is_word = |c: char| c.is_alphanumeric() || "_.$".contains(c);
    let end = match text.chars().next() {
        _ if text.starts_with("}}") => Some(2),
        _ if text.starts_with("/*") => text.find("*/").map(|at| at + 2),
        Some(quote @ ('"' | '`')) => {
            let mut escaped = false;
            let closes = |c| {
                let closes = c == quote && !escaped;
                escaped = quote == '"' && c == '\\' && !escaped;
                closes
            };
            text[1..].find(closes).map(|at| at + 2)
        }
        Some(first) if is_word(first) => text.find(|c| !is_word(c)),
        sign => sign.map(char::len_utf8),
    };
    end.unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_are_functions_only_inside_actions_and_outside_strings() {
        let task = TaskRecord { service_name: "web".into(), ..TaskRecord::default() };
        let secrets = Labels::from([("env".into(), "s3".into())]);
        let expand = |text| Context::new(&task, None).expand_file(text, &secrets, &Labels::new());
        let text =
            r#"secret {{secret "env"}} {{ "env" | secret }} {{"é\" env"}} {{.Service.Name}}{{env "X"}} env"#;
        assert_eq!(expand(text).unwrap(), "secret s3 s3 é\" env web env");
        assert_eq!(expand(r#"{{config "x"}}"#).unwrap_err(), "config target x not found");
    }
}

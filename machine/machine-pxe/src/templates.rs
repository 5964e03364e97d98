//! Renders the Ignition configs and generic templates of matchbox profiles, and provides their variables.

use std::fs;
use std::path::Path;

use config_file::Format;
use serde_json::{Map, Value, json};

use crate::groups::{Group, Groups, GroupsError, Labels, Profile};

impl Groups {
    /// The Ignition config of a profile, as JSON. A file that ends in `.ign` or `.ignition` is sent as it is, any other
    /// is a template. Butane and cloud-config are translated.
    ///
    /// # Errors
    /// The file does not exist, or cannot be rendered or translated.
    pub fn ignition(
        &self,
        group: &Group,
        profile: &Profile,
        request: &Request,
    ) -> Result<String, GroupsError> {
        let id = &profile.ignition_id;
        let is_plain = [".ign", ".ignition"].iter().any(|end| id.ends_with(end));
        let text =
            if is_plain { self.file("ignition", id)? } else { self.filled("ignition", id, group, request)? };
        let path = self.dir.join("ignition").join(id);
        let broken = |reason: String| GroupsError::Template { path: path.clone(), reason };
        if Format::of(text.as_bytes()) == Format::Ignition {
            let json = serde_json::from_str::<Value>(&text);
            return json
                .map(|_| text)
                .map_err(|error| broken(format!("this is not an Ignition config: {error}")));
        }
        // With a line break a machine could add keys to the YAML, such as one that includes a local file.
        if request.labels.values().any(|value| value.contains(char::is_control)) {
            return Err(broken("a parameter of the request has a control character".into()));
        }
        let parsed = config_file::parse(text.as_bytes(), &path, None).map_err(|rejected| {
            // The error begins with the path already.
            let shown = rejected.to_string();
            broken(
                shown
                    .strip_prefix(&format!("{}:", path.display()))
                    .map_or(shown.clone(), |at| format!("line {at}")),
            )
        })?;
        for warning in parsed.warnings.iter().chain(&parsed.ineffective()) {
            tracing::warn!("{warning}");
        }
        Ok(parsed.config.to_json())
    }

    /// The generic file of a profile, which is a template.
    ///
    /// # Errors
    /// The file does not exist, or cannot be rendered.
    pub fn generic(
        &self,
        group: &Group,
        profile: &Profile,
        request: &Request,
    ) -> Result<String, GroupsError> {
        self.filled("generic", &profile.generic_id, group, request)
    }

    /// Renders a template with a group's metadata and the machine's labels.
    ///
    /// # Errors
    /// The template is missing or invalid, or uses a value that the metadata lack.
    pub fn fill(
        &self,
        directory: &str,
        id: &str,
        group: &Group,
        labels: &Labels,
    ) -> Result<String, GroupsError> {
        self.filled(directory, id, group, &Request { labels: labels.clone(), query: String::new() })
    }

    fn filled(&self, dir: &str, id: &str, group: &Group, request: &Request) -> Result<String, GroupsError> {
        let text = self.file(dir, id)?;
        // In addition to matchbox's variables, a template can refer to the labels directly.
        let labels = request.labels.iter().map(|(key, value)| (key.clone(), Value::String(value.clone())));
        let mut all: Map<String, Value> = labels.collect();
        all.extend(variables(group, request));
        let template = go_template::Template::parse(&text);
        template.and_then(|template| template.fill(&Value::Object(all), go_template::Missing::Error)).map_err(
            |error| GroupsError::Template { path: self.dir.join(dir).join(id), reason: error.to_string() },
        )
    }

    pub(crate) fn file(&self, dir: &str, id: &str) -> Result<String, GroupsError> {
        let path = self.dir.join(dir).join(id);
        let broken = |reason: String| GroupsError::Template { path: path.clone(), reason };
        let is_inside =
            Path::new(id).components().all(|part| matches!(part, std::path::Component::Normal(_)));
        if !is_inside {
            return Err(broken("it lies outside of the directory".into()));
        }
        let bytes = fs::read(&path).map_err(|error| broken(error.to_string()))?;
        text_input::decode(&bytes)
            .map(std::borrow::Cow::into_owned)
            .map_err(|error| broken(error.to_string()))
    }
}

/// A request of a machine over HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The request's parameters.
    pub labels: Labels,
    /// The raw query string.
    pub query: String,
}

impl Request {
    /// Parses a query string, without its `?`.
    #[must_use]
    pub fn parse(query: &str) -> Self {
        let mut labels = Labels::new();
        for (key, value) in url::form_urlencoded::parse(query.as_bytes()) {
            // If a parameter is repeated, its first value wins.
            labels.entry(key.into_owned()).or_insert_with(|| value.into_owned());
        }
        if let Some(mac) = labels.remove("mac")
            && let Ok(mac) = mac.parse::<crate::Mac>()
        {
            labels.insert("mac".into(), mac.to_string());
        }
        Self { labels, query: query.to_owned() }
    }
}

/// Returns the variables for templates: the group's metadata, its selectors, and the request.
#[must_use]
pub fn variables(group: &Group, request: &Request) -> Map<String, Value> {
    let mut variables: Map<String, Value> = group.metadata.clone().into_iter().collect();
    let selectors = group.selector.iter();
    variables.extend(selectors.map(|(key, value)| (key.to_lowercase(), Value::String(value.clone()))));
    variables.insert("request".into(), json!({ "query": request.labels, "raw_query": request.query }));
    variables
}

/// Formats variables as `KEY=VALUE` lines, joining the keys of nested maps with `_`. Lists cannot be represented.
#[must_use]
pub fn environment(variables: &Map<String, Value>) -> String {
    fn add(lines: &mut Vec<String>, prefix: &str, variables: &Map<String, Value>) {
        for (key, value) in variables {
            let name = format!("{prefix}{}", key.to_uppercase());
            match value {
                Value::Object(inner) => add(lines, &format!("{name}_"), inner),
                Value::String(text) => lines.push(format!("{name}={text}\n")),
                Value::Array(_) | Value::Null => {}
                other => lines.push(format!("{name}={other}\n")),
            }
        }
    }
    let mut lines = Vec::new();
    add(&mut lines, "", variables);
    lines.sort();
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &str = "mac=52-54-00-A1-9C-AE&serial=VM%2056+4d&os=installed";

    fn served(name: &str, text: &str) -> Result<String, GroupsError> {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("ignition")).expect("a directory");
        fs::write(dir.path().join("ignition").join(name), text).expect("written");
        let groups = Groups::load(dir.path()).expect("loads");
        let group: Group = serde_json::from_value(json!({
            "id": "one", "profile": "p", "selector": { "OS": "installed" }, "metadata": { "role": "kv" },
        }))
        .expect("a group");
        let profile = Profile { ignition_id: name.into(), ..Profile::default() };
        groups.ignition(&group, &profile, &Request::parse(REQUEST))
    }

    #[test]
    fn ignition_files_are_sent_as_they_are_and_others_are_filled() {
        let text = r#"{"cmd":"docker ps --format {{.Names}}"}"#;
        assert_eq!(served("a.ign", text).expect("served"), text);
        assert_eq!(served("a.ignition", text).expect("served"), text);
        let template = r#"{"a":"{{.role}} {{.os}} {{.request.query.mac}} {{.request.query.serial}}","b":"{{.request.raw_query}}"}"#;
        assert_eq!(
            served("a.json", template).expect("served"),
            format!(r#"{{"a":"kv installed 52:54:00:a1:9c:ae VM 56 4d","b":"{REQUEST}"}}"#)
        );
        let butane = "variant: flatcar\nversion: 1.0.0\npasswd:\n  users:\n    - name: {{.role}}\n";
        let json: Value = serde_json::from_str(&served("a.yaml", butane).expect("served")).expect("JSON");
        assert_eq!(json["passwd"], json!({ "users": [{ "name": "kv" }] }));
        let error = served("a.yaml", &format!("{butane}      uid: many")).expect_err("it is not a number");
        assert!(error.to_string().contains("line 6:7: expected an integer"), "{error}");
        for (name, text) in [("a.ign", "{"), ("a.yaml", "{{.gone}}")] {
            let error = served(name, text).expect_err("unusable");
            assert!(error.to_string().contains(name), "{error}");
        }
    }

    #[test]
    fn metadata_are_lines_of_an_environment_file() {
        let group: Group = serde_json::from_value(json!({
            "profile": "p", "metadata": { "role": "kv", "count": 3, "net": { "dns": "10.0.0.1" }, "keys": ["a"] },
        }))
        .expect("a group");
        let text = environment(&variables(&group, &Request::parse("mac=52-54-00-a1-9c-ae")));
        for line in [
            "ROLE=kv\n",
            "COUNT=3\n",
            "NET_DNS=10.0.0.1\n",
            "REQUEST_QUERY_MAC=52:54:00:a1:9c:ae\n",
            "REQUEST_RAW_QUERY=",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
        assert!(!text.contains("KEYS"), "{text}");
    }
}

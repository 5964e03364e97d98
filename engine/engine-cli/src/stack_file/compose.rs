//! Recognises the parts of a stack file that Docker Compose reads differently than Docker's client does.
//!
//! A caller that promises Compose's meaning can use this reader for all other files. Keys that this reader ignores count
//! only if the services would behave differently without them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::{Host, forms, keys, yaml};
use crate::display::text;
use crate::spec::items;

/// The ignored keys of a service that do not always change its behaviour. An image that `build` would create may have
/// been pushed instead.
const OFTEN_HARMLESS: [&str; 7] =
    ["build", "container_name", "depends_on", "expose", "external_links", "links", "mac_address"];

/// The end of a message about a mounted path, which machines cannot see unless it is shared with them.
pub(crate) const LOCAL_PATH: &str = "is a path of this computer";

/// Returns a message for each difference in `file`, which must be a valid stack file. `dot_env` has the lines of the
/// `.env` in `directory`.
pub(crate) fn differences(
    file: &str,
    directory: &Path,
    dot_env: &[String],
    host: &dyn Host,
) -> Result<Vec<String>, String> {
    let host = Recording { host, unset: RefCell::default() };
    let root = yaml::parse(file, &host)?;
    let mut found = Vec::new();
    let nests = |rest: &str| rest.split('}').next().is_some_and(|inner| inner.contains('$'));
    let unescaped = file.replace("$$", "");
    for line in unescaped.lines().filter(|line| !line.trim_start().starts_with('#')) {
        if line.match_indices("${").any(|(start, _)| nests(&line[start + 2..])) {
            found.push("the default of a variable uses another variable".to_owned());
        }
    }
    for (name, service) in forms::entries(&root["services"], "services")? {
        let mut reasons = service_differences(service, &root);
        reasons.extend(environment_differences(service, directory, &host)?);
        found.extend(reasons.into_iter().map(|reason| format!("services.{name}: {reason}")));
    }
    for (name, volume) in forms::entries(&root["volumes"], "volumes")? {
        if text(&volume["driver_opts"]["device"]).starts_with(['.', '~']) {
            found.push(format!("volumes.{name}: the device {LOCAL_PATH}"));
        }
    }
    for line in dot_env {
        let name = line.trim_start_matches("export ").split(['=', ':']).next().unwrap_or_default().trim();
        if host.unset.borrow().contains(name) {
            found.push(format!("the variable {name} is set in .env"));
        }
    }
    found.dedup();
    Ok(found)
}

/// Notes the variables that a file uses and that are not set.
struct Recording<'a> {
    host: &'a dyn Host,
    unset: RefCell<BTreeSet<String>>,
}

impl Host for Recording<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        let value = self.host.variable(name);
        if value.is_none() {
            self.unset.borrow_mut().insert(name.to_owned());
        }
        value
    }

    fn lines(&self, path: &Path) -> Result<Vec<String>, String> {
        self.host.lines(path)
    }
}

fn service_differences(service: &Value, root: &Value) -> Vec<String> {
    let is_set =
        |key: &&str| !service[key].is_null() && service[key] != "false" && !OFTEN_HARMLESS.contains(key);
    let ignored = keys::NOT_IN_A_SWARM.split(' ').filter(is_set);
    let mut found: Vec<_> = ignored.map(|key| format!("{key} would be ignored")).collect();
    let mut conditions =
        service["depends_on"].as_object().into_iter().flatten().map(|(_, given)| &given["condition"]);
    if conditions.any(|condition| condition != "service_started") {
        found.push("the conditions in depends_on would be ignored".to_owned());
    }
    if service["restart"] == "no" && service["deploy"]["restart_policy"].is_null() {
        found.push("it would be restarted in spite of restart: \"no\"".to_owned());
    }
    if service["entrypoint"] == "" || service["entrypoint"].as_array().is_some_and(Vec::is_empty) {
        found.push("the empty entrypoint would be ignored".to_owned());
    }
    if items(&service["links"]).iter().any(|link| text(link).contains(':')) {
        found.push("the names in links would not resolve".to_owned());
    }
    if let Some(name) = service["container_name"].as_str() {
        // The key itself is one mention.
        if root["services"][name].is_null() && root.to_string().matches(name).count() > 1 {
            found.push(format!("the name {name} would not resolve"));
        }
    }
    for mount in items(&service["volumes"]) {
        let source = match mount.as_str() {
            Some(short) if short.starts_with(['.', '~']) => short.split(':').next(),
            None if mount["type"] == "bind" => {
                mount["source"].as_str().filter(|source| !source.starts_with('/'))
            }
            _ => None,
        };
        found.extend(source.map(|source| format!("{source} {LOCAL_PATH}")));
    }
    found
}

fn environment_differences(
    service: &Value,
    directory: &Path,
    host: &dyn Host,
) -> Result<Vec<String>, String> {
    let mut found = Vec::new();
    let mut lines = Vec::new();
    let files = &service["env_file"];
    for file in files.as_str().into_iter().chain(items(files).iter().filter_map(Value::as_str)) {
        for line in host.lines(&directory.join(file))? {
            let (name, value) = line.split_once('=').unwrap_or((&line, ""));
            let has_syntax = value.starts_with(['"', '\'']) || value.contains('$') || value.contains(" #");
            if has_syntax || value.trim() != value || name.contains([' ', ':']) {
                // The line's start is the variable's name only if the line is well formed.
                let name = name.split([' ', ':']).find(|word| *word != "export").unwrap_or_default();
                found.push(format!("{name} in {file} has quotes, spaces, a comment or a variable"));
            }
            lines.push(line);
        }
    }
    match &service["environment"] {
        Value::Object(variables) => {
            lines.extend(variables.iter().map(|(name, value)| match value.as_str() {
                Some(value) => format!("{name}={value}"),
                None => name.clone(),
            }))
        }
        list => lines.extend(items(list).iter().map(text)),
    }
    for line in lines {
        match line.split_once('=') {
            // This records a variable that only `.env` may set.
            None => _ = host.variable(&line),
            Some((name, "")) if host.variable(name).is_some_and(|value| !value.is_empty()) => {
                found.push(format!(
                    "the empty variable {name} would get the value that it has on this computer"
                ));
            }
            Some(_) => {}
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fake;

    impl Host for Fake {
        fn variable(&self, name: &str) -> Option<String> {
            (name == "USER").then(|| "me".to_owned())
        }

        fn lines(&self, path: &Path) -> Result<Vec<String>, String> {
            Ok(vec![if path.ends_with("plain") { "KEY=a#b" } else { "KEY=\"hunter2\"" }.to_owned()])
        }
    }

    fn of(service: &str) -> Vec<String> {
        let dot_env = ["HTTPS=false".to_owned(), "USER=other".to_owned()];
        differences(&format!("services:\n  w: {service}"), Path::new("/app"), &dot_env, &Fake).unwrap()
    }

    #[test]
    fn each_difference_is_named() {
        for (service, expected) in [
            ("{image: '${HTTPS:-true}'}", "the variable HTTPS is set in .env"),
            ("{environment: [HTTPS]}", "the variable HTTPS is set in .env"),
            ("{image: '${A:-${B}}'}", "the default of a variable uses another variable"),
            ("{env_file: quoted}", "services.w: KEY in quoted has quotes, spaces, a comment or a variable"),
            ("{environment: {USER: ''}}", "services.w: the empty variable USER would get the value"),
            ("{volumes: ['./data:/data']}", "services.w: ./data is a path of this computer"),
            ("{volumes: [{type: bind, source: d, target: /d}]}", "services.w: d is a path of this computer"),
            ("{depends_on: {db: {condition: service_healthy}}}", "services.w: the conditions in depends_on"),
            ("{restart: 'no'}", "services.w: it would be restarted"),
            ("{shm_size: 1g}", "services.w: shm_size would be ignored"),
            ("{container_name: front, command: ping front}", "services.w: the name front would not resolve"),
        ] {
            let found = of(service);
            assert!(found.len() == 1 && found[0].starts_with(expected), "{service}: {found:?}");
        }
    }

    #[test]
    fn an_ordinary_stack_file_has_none() {
        let service = "{image: '${USER}:${TAG:-1}', command: '$${A:-$${B}}', env_file: [plain], depends_on: [db], \
            container_name: front, expose: [80], privileged: false, volumes: ['/srv:/srv', 'data:/data']}";
        assert_eq!(of(service), [""; 0]);
    }
}

//! Extracts `/etc/docker/daemon.json` from a user's Ignition config. The config that rmachine generates has the same
//! file, and only one version can be written, so the user's settings are merged into the generated file.

use std::path::Path;

use hostos_config::{Config, File, Resource, engine_settings, merge};
use serde_json::{Map, Value};

use crate::failure::Failure;

pub const PATH: &str = engine_settings::PATH;

/// The maximum nesting depth of configs, which is the same as on the machine.
const MAX_DEPTH: usize = 16;

/// Splits `daemon.json` off a config, and returns the remaining config and the file's settings. A file that is a link
/// or must be fetched stays in the config.
pub fn take_out(config: &Config) -> Result<(Config, Map<String, Value>), Failure> {
    let mut rest = config.clone();
    let Some(bytes) = extract(&mut rest, 0).storage.files.first().and_then(contents) else {
        return Ok((config.clone(), Map::new()));
    };
    let settings = engine_settings::parse(&bytes).map_err(|why| {
        Failure::new(format!("the config's {PATH} cannot be merged with the machine's own: {why}")).hint(
            "write the settings as plain JSON into the config, or give them by `--engine-opt KEY=VALUE`",
        )
    })?;
    Ok((rest, settings))
}

/// Returns the user's config in the form that is merged over the machine's config.
///
/// The user's config may still supply a `daemon.json` at boot, for example through a config that it fetches. In that
/// case the result also has a file with the machine's own `settings`, so that the machine can merge those settings with
/// the user's `daemon.json`.
pub(crate) fn overlay(config: &Config, settings: &str) -> Result<Config, Failure> {
    let (mut rest, _) = take_out(config)?;
    if !rest.ignition.config.merge.is_empty() || has_entry(&rest) {
        rest.storage.files.push(File::inline(engine_settings::BASE, 0o600, settings));
    }
    Ok(rest)
}

/// Moves the entries for `daemon.json` from a config and its nested configs into a separate config.
fn extract(config: &mut Config, depth: usize) -> Config {
    let mut entries = Config::default();
    entries.storage.files = config.storage.files.extract_if(.., |file| file.path == PATH).collect();
    entries.storage.links = config.storage.links.extract_if(.., |link| link.path == PATH).collect();
    let children = &mut config.ignition.config.merge;
    for mut resource in std::mem::take(children) {
        let bytes = if depth < MAX_DEPTH { resource.inline_bytes() } else { None };
        if let Some(mut child) = bytes.and_then(|bytes| config_file::parse(&bytes, Path::new("-"), None).ok())
        {
            let found = extract(&mut child.config, depth + 1);
            if has_entry(&found) {
                entries = merge(&entries, &found);
                resource = Resource::inline(child.config.to_json());
            }
        }
        // Two child configs that differed only in `daemon.json` are now identical, and Ignition rejects duplicates.
        children.retain(|earlier| *earlier != resource);
        children.push(resource);
    }
    entries
}

fn has_entry(config: &Config) -> bool {
    config.storage.files.iter().any(|file| file.path == PATH)
        || config.storage.links.iter().any(|link| link.path == PATH)
}

fn contents(file: &File) -> Option<Vec<u8>> {
    let parts = [&file.contents].into_iter().chain(&file.append);
    let parts = parts.filter(|part| part.source.as_ref().is_some_and(|source| !source.is_empty()));
    Some(parts.map(Resource::inline_bytes).collect::<Option<Vec<_>>>()?.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(file: &str) -> Config {
        let text = format!(
            r#"{{"ignition": {{"version": "3.3.0"}}, "storage": {{"files": [
            {{"path": "/etc/motd", "contents": {{"source": "data:,x"}}}}, {file}]}}}}"#
        );
        hostos_config::parse(text.as_bytes(), "test").expect("a config").0
    }

    #[test]
    fn the_settings_are_taken_out_and_everything_else_stays() {
        let file = r#"{"path": "/etc/docker/daemon.json", "overwrite": true, "contents":
            {"source": "data:;base64,eyJsb2ctb3B0cyI6eyJtYXgtc2l6ZSI6IjEwbSJ9fQ=="}}"#;
        let (rest, settings) = take_out(&config(file)).expect("settings");
        assert_eq!(settings["log-opts"]["max-size"], "10m");
        assert_eq!(rest.storage.files.len(), 1);
    }

    #[test]
    fn the_file_may_be_compressed_appended_to_and_in_a_merged_config() {
        let file = r#"{"path": "/etc/docker/daemon.json", "append": [{"source": "data:,%7B%22debug%22:true%7D"}],
            "contents": {"compression": "gzip", "source": "data:;base64,H4sIAAAAAAACA6tWyi0pVbIyNDEwqAUAMntJVgwAAAA="}}"#;
        let mut parent =
            config(r#"{"path": "/etc/docker/daemon.json", "contents": {"source": "data:,replaced"}}"#);
        parent.ignition.config.merge.push(Resource::inline(config(file).to_json()));
        let (rest, settings) = take_out(&parent).expect("settings");
        assert_eq!(Value::Object(settings), serde_json::json!({"mtu": 1400, "debug": true}));
        let child = String::from_utf8(rest.ignition.config.merge[0].inline_bytes().unwrap()).unwrap();
        assert!(!has_entry(&rest) && !child.contains(PATH) && child.contains("/etc/motd"), "{child}");
    }

    #[test]
    fn a_file_that_has_to_be_fetched_is_left_to_the_machine() {
        let remote = config(r#"{"path": "/etc/docker/daemon.json", "contents": {"source": "https://h/a"}}"#);
        let paths: Vec<_> =
            overlay(&remote, "{}").unwrap().storage.files.into_iter().map(|it| it.path).collect();
        assert_eq!(paths, ["/etc/motd", PATH, engine_settings::BASE]);
    }

    #[test]
    fn what_cannot_be_merged_is_refused_with_the_files_name() {
        for (contents, why) in [
            (r#""contents": {"source": "data:,%7B"}"#, "not valid JSON"),
            (r#""contents": {"source": "data:,%5B%5D"}"#, "not a JSON object"),
        ] {
            let file = format!(r#"{{"path": "{PATH}", {contents}}}"#);
            let message = take_out(&config(&file)).expect_err(why).message;
            assert!(message.contains(PATH) && message.contains(why), "{message}");
        }
    }
}

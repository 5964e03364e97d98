//! Loads a complete config: parses it, fetches and merges the configs that it references, and validates the result.

use hostos_config::{Config, Diagnostic, Rejected, Resource, merge, validate};
use hostos_translate::{Files, NoFiles, Parsed, parse};

use crate::fetch::{Adjust, FetchError, Fetcher, UnpackError};

/// The maximum nesting of configs. It exceeds any real chain, and stops a config that references itself.
const MAX_DEPTH: usize = 16;

/// A fully merged config. Only the contents of its files remain to be fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loaded {
    /// The merged config.
    pub config: Config,
    /// The warnings for the config's authors.
    pub warnings: Vec<Diagnostic>,
}

/// Why a config could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// One of the configs cannot be used.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// A referenced config could not be fetched.
    #[error("cannot get the config that {name} names")]
    Fetch {
        /// The name of the config that has the reference.
        name: String,
        /// The cause of the failure.
        #[source]
        source: FetchError,
    },
    /// The configs are nested too deeply.
    #[error("{0} is the end of a chain of more than {MAX_DEPTH} configs; does one name itself?")]
    Depth(String),
    /// Each config is valid, but the merged result is not.
    #[error("the configs merged into {name} contradict each other: {rejected}")]
    Merged {
        /// The name of the config into which the others were merged.
        name: String,
        /// The errors in the merged config.
        rejected: Rejected,
    },
}

/// Reads a config in any format, along with the configs that are merged into it or replace it. Blocks while fetching.
///
/// # Errors
/// Fails at the first config that cannot be fetched or is invalid.
pub fn load(source: &[u8], name: &str) -> Result<Loaded, LoadError> {
    load_with(source, name, &NoFiles, &|fetcher| fetcher)
}

/// Loads a config like [`load`], and allows it to include local files.
pub(crate) fn load_with(
    source: &[u8],
    name: &str,
    files: &dyn Files,
    adjust: Adjust<'_>,
) -> Result<Loaded, LoadError> {
    let mut warnings = Vec::new();
    let parsed = parse(source, name, files)?;
    parsed.check_support()?;
    let config = render(&parsed, name, &Config::default(), 0, adjust, &mut warnings)?;
    let errors: Vec<Diagnostic> = validate(&config).into_iter().filter(Diagnostic::is_error).collect();
    if errors.is_empty() {
        warnings.extend(
            hostos_config::ineffective_entries(&config, name).into_iter().map(|it| parsed.locate(it)),
        );
        Ok(Loaded { config, warnings })
    } else {
        Err(LoadError::Merged { name: name.into(), rejected: Rejected { diagnostics: errors } })
    }
}

/// Merges a config with its children. `settings` has the fetch settings inherited from the enclosing configs.
fn render(
    parsed: &Parsed,
    name: &str,
    settings: &Config,
    depth: usize,
    adjust: Adjust<'_>,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Config, LoadError> {
    if depth > MAX_DEPTH {
        return Err(LoadError::Depth(name.into()));
    }
    let config = &parsed.config;
    warnings.extend_from_slice(&parsed.warnings);
    let replace = &config.ignition.config.replace;
    let replaced = replace.source.as_deref().is_some_and(|source| !source.is_empty());
    if !replaced && config.ignition.config.merge.is_empty() {
        return Ok(config.clone());
    }
    let mut settings = settings.clone();
    settings.ignition =
        merge(&settings, &Config { ignition: config.ignition.clone(), ..Config::default() }).ignition;
    let failed = |source| LoadError::Fetch { name: name.into(), source };
    let fetcher = adjust(Fetcher::new(&settings).map_err(failed)?);
    let child = |resource: &Resource, warnings: &mut Vec<Diagnostic>| {
        let content = fetcher.fetch(resource).map_err(failed)?;
        let bytes = content.bytes().map_err(|error| failed(UnpackError::Keep(error).into()))?;
        let name = child_name(resource);
        render(&parse(&bytes, &name, &NoFiles)?, &name, &settings, depth + 1, adjust, warnings)
    };
    if replaced {
        return child(replace, warnings);
    }
    let mut result = config.clone();
    for resource in &config.ignition.config.merge {
        result = merge(&result, &child(resource, warnings)?);
    }
    Ok(result)
}

fn child_name(resource: &Resource) -> String {
    let source = resource.source.as_deref().unwrap_or_default();
    if source.starts_with("data:") { "the config in a data URL".into() } else { source.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_children(children: &[String], own_hostname: &str) -> String {
        let mut config = Config::default();
        config.storage.files.push(hostos_config::File::inline("/etc/hostname", 0o644, own_hostname));
        config.ignition.config.merge = children.iter().map(Resource::inline).collect();
        config.to_json()
    }

    fn hostname(config: &Config) -> Vec<u8> {
        let file =
            config.storage.files.iter().find(|file| file.path == "/etc/hostname").expect("it is there");
        hostos_config::data_url::decode(file.contents.source.as_deref().unwrap_or_default()).expect("inline")
    }

    #[test]
    fn the_last_child_wins_and_grandchildren_win_over_children() {
        let grandchild = with_children(&[], "grandchild");
        let first = with_children(&[grandchild], "first");
        let second = with_children(&[], "second");
        let loaded = load(with_children(&[second.clone(), first.clone()], "parent").as_bytes(), "top")
            .expect("it loads");
        assert_eq!(hostname(&loaded.config), b"grandchild");
        let loaded = load(with_children(&[first, second], "parent").as_bytes(), "top").expect("it loads");
        assert_eq!(hostname(&loaded.config), b"second");
    }

    #[test]
    fn replace_leaves_nothing_of_the_parent() {
        let child = r#"{"ignition":{"version":"3.0.0"},"systemd":{"units":[{"name":"a.service"}]}}"#;
        let mut parent = Config::default();
        parent.storage.files.push(hostos_config::File::inline("/etc/hostname", 0o644, "parent"));
        parent.ignition.config.replace = Resource::inline(child);
        let loaded = load(parent.to_json().as_bytes(), "top").expect("it loads");
        assert!(loaded.config.storage.files.is_empty());
        assert_eq!(loaded.config.systemd.units.len(), 1);
    }

    #[test]
    fn user_data_and_merged_configs_may_be_yaml() {
        let loaded = load(with_children(&["#cloud-config\nhostname: web".into()], "x").as_bytes(), "top");
        assert_eq!(hostname(&loaded.expect("it loads").config), b"web\n");
        let butane = "variant: flatcar\nversion: 1.0.0\nstorage:\n  files:\n    - path: /etc/crontab\n";
        let warnings = load(butane.as_bytes(), "user data").expect("it loads").warnings;
        assert!(
            warnings[0].to_string().starts_with("user data:5:7: /etc/crontab has no effect"),
            "{warnings:?}"
        );
        let remote = format!("{butane}      contents: {{source: 'https://example.com/a'}}");
        assert!(crate::needs_network(remote.as_bytes()) && !crate::needs_network(butane.as_bytes()));
    }

    #[test]
    fn a_broken_child_is_named() {
        let error =
            load(with_children(&["{".into()], "x").as_bytes(), "top").expect_err("the child is broken");
        assert!(error.to_string().starts_with("the config in a data URL:1:2: expected a key"), "{error}");
    }

    #[test]
    fn valid_configs_that_merge_badly_are_refused() {
        let child = r#"{"ignition":{"version":"3.0.0"},"storage":{"links":[{"path":"/etc","target":"/x"}]}}"#;
        let error =
            load(with_children(&[child.into()], "x").as_bytes(), "top").expect_err("a file below a link");
        assert!(error.to_string().contains("contradict each other"), "{error}");
    }
}

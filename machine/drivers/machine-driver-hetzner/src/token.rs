//! Looks for the API token in the flag, then in environment variables, then in the active context of the `hcloud` CLI.

use machine_cloud::credentials::{or_from_env, tool_config, variable};
use machine_core::driver::DriverError;
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    active_context: String,
    contexts: Vec<Context>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    name: String,
    token: String,
}

pub(crate) fn find(given: Option<&String>) -> Result<String, DriverError> {
    or_from_env(given, "API token for Hetzner", &["HETZNER_API_TOKEN", "HCLOUD_TOKEN"]).or_else(|missing| {
        // The parser's own message would quote the line, which may hold a token.
        let config: Config = toml::from_str(&tool_config("HCLOUD_CONFIG", ".config/hcloud/cli.toml")?)
            .map_err(|error| {
                DriverError::check(format!("hcloud's cli.toml is invalid: {}", error.message()))
            })?;
        let name = variable("HCLOUD_CONTEXT").unwrap_or(config.active_context);
        match config.contexts.into_iter().find(|it| it.name == name && !it.token.is_empty()) {
            Some(context) => Ok(context.token),
            None if name.is_empty() => Err(missing),
            None => Err(DriverError::check(format!("hcloud has no context `{name}`")).hint(missing.hint)),
        }
    })
}

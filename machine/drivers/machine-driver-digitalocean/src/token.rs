//! Looks for the API token in the flag, then in environment variables, then in the current context of `doctl`.

use machine_cloud::credentials::{or_from_env, tool_config, variable};
use machine_core::driver::DriverError;
use yaml_rust2::YamlLoader;

use crate::TOKEN_VARIABLE;

pub(crate) fn find(given: Option<&String>) -> Result<String, DriverError> {
    or_from_env(given, "token for DigitalOcean", &[TOKEN_VARIABLE]).or_else(|missing| {
        let documents =
            YamlLoader::load_from_str(&tool_config("DIGITALOCEAN_CONFIG", ".config/doctl/config.yaml")?)
                .map_err(|error| DriverError::check("doctl's config.yaml is invalid").source(error))?;
        let Some(config) = documents.first() else { return Err(missing) };
        let context = variable("DIGITALOCEAN_CONTEXT");
        let token = match context.as_deref().or(config["context"].as_str()) {
            None | Some("default") => &config["access-token"],
            Some(name) => &config["auth-contexts"][name],
        };
        token.as_str().filter(|token| !token.is_empty()).map(str::to_owned).ok_or(missing)
    })
}

//! Manages registry passwords in the same file as Docker's client: `$DOCKER_CONFIG/config.json` or
//! `~/.docker/config.json`.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use engine_image::registry::{AuthConfigs, host_of};
use replace_file::Durability;
use serde_json::{Value, json};

use crate::http::CliError;

const HUB: &str = "https://index.docker.io/v1/";

/// Returns the client's configuration directory.
pub(crate) fn directory() -> PathBuf {
    let directory = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/root".into())).join(".docker");
    directory.unwrap_or_else(home)
}

fn path() -> PathBuf {
    directory().join("config.json")
}

fn load() -> Result<Value, CliError> {
    load_from(&directory())
}

pub(crate) fn load_from(directory: &Path) -> Result<Value, CliError> {
    let path = directory.join("config.json");
    let broken = |why: String| CliError::Usage(format!("{}: {why}", path.display()));
    match text_input::read(&path) {
        Ok(text) if text.trim().is_empty() => Ok(json!({})),
        Ok(text) => serde_json::from_str(&text).map_err(|error| broken(error.to_string())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(json!({})),
        Err(error) => Err(broken(crate::http::reason(&error))),
    }
}

/// Writes `config.json`, readable only by its owner.
fn store(config: &Value) -> Result<(), CliError> {
    let path = path();
    let written = || -> io::Result<()> {
        let directory = path.parent().unwrap_or(&path);
        fs::create_dir_all(directory)?;
        let temporary = replace_file::unique_temporary(&path);
        replace_file::replace_via(&temporary, &path, 0o600, Durability::OldOrNew, |file| {
            writeln!(file, "{config:#}")
        })
    };
    written().map_err(|error| CliError::Usage(format!("could not write {}: {error}", path.display())))
}

/// Returns the registry of an image name.
fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _))
            if host != "index.docker.io" && (host.contains(['.', ':']) || host == "localhost") =>
        {
            host
        }
        _ => "docker.io",
    }
}

/// Normalises the server argument of `docker login`.
pub(crate) fn server(given: &str) -> String {
    match given {
        "" | "docker.io" | "index.docker.io" | "registry-1.docker.io" => HUB.into(),
        _ => host_of(given).to_owned(),
    }
}

/// Returns the authentication header for pulling or pushing an image. Empty if no credentials are stored for its
/// registry.
pub(crate) fn header(image: &str) -> Result<String, CliError> {
    let registry = registry_of(image);
    let auth = AuthConfigs::from(load()?["auths"].take()).of(registry);
    if auth.is_anonymous() {
        return Ok(String::new());
    }
    let server = if registry == "docker.io" { HUB } else { registry };
    let mut header = json!({ "username": auth.username, "password": auth.password, "serveraddress": server });
    for (key, token) in [("identitytoken", auth.identity_token), ("registrytoken", auth.registry_token)] {
        if !token.is_empty() {
            header[key] = token.into();
        }
    }
    Ok(URL_SAFE.encode(header.to_string()))
}

/// Stores a password, or the identity token instead if the registry issued one.
pub(crate) fn keep(server: &str, user: &str, password: &str, token: &str) -> Result<PathBuf, CliError> {
    let mut config = load()?;
    config["auths"][server] = match token {
        "" => json!({ "auth": STANDARD.encode(format!("{user}:{password}")) }),
        _ => json!({ "auth": STANDARD.encode(format!("{user}:")), "identitytoken": token }),
    };
    store(&config)?;
    Ok(path())
}

/// Removes a stored password. Returns false if there was none.
pub(crate) fn forget(server: &str) -> Result<bool, CliError> {
    let mut config = load()?;
    let removed = config["auths"].as_object_mut().and_then(|auths| auths.remove(server));
    if removed.is_some() {
        store(&config)?;
    }
    Ok(removed.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lead_to_registries() {
        for (image, registry) in [
            ("busybox", "docker.io"),
            ("me/app", "docker.io"),
            ("index.docker.io/app", "docker.io"),
            ("h.example/app", "h.example"),
            ("localhost/a", "localhost"),
            ("[fd00::1]:5000/a", "[fd00::1]:5000"),
        ] {
            assert_eq!(registry_of(image), registry);
        }
        assert_eq!(super::server("https://h.example/v2/"), "h.example");
        assert_eq!(super::server("docker.io"), HUB);
    }
}

//! Applies the settings that the workstation passes to a local machine at every boot. All settings except the time zone
//! are stored below /run.

mod zone;

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use hostos_api::workstation::{FW_CFG, NETWORK_PATH, PATH, Settings};
use hostos_net::Network;
use hostos_trust::{WORKSTATION_CERTS, WORKSTATION_CERTS_D};

use crate::config::FIRMWARE;
use crate::report::Reporter;

/// An `EnvironmentFile` of docker.service.
const ENGINE_ENVIRONMENT: &str = "/run/hostos/engine.env";

/// Applies the workstation's settings. Runs after the config and the network, and before the first unit starts.
pub(crate) fn apply(reporter: &Reporter, network: &Network) {
    if let Err(error) = receive(reporter, network) {
        reporter.warn(format!("the workstation's settings are not applied: {error}"));
    }
}

fn receive(reporter: &Reporter, network: &Network) -> io::Result<()> {
    let message = match fs::read(Path::new(FIRMWARE).join(FW_CFG).join("raw")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    let settings = Settings::parse(&message)?;
    write(Path::new(PATH), &message, 0o600)?;
    write(Path::new(NETWORK_PATH), settings.network.to_json().as_bytes(), 0o644)?;
    network.search_as_workstation(&settings.names.search);
    write(Path::new(hostos_names::workstation::HOSTS), settings.names.hosts_file().as_bytes(), 0o644)?;
    if settings.ssh_agent {
        fs::DirBuilder::new().mode(0o700).create(hostos_api::ssh_agent::DIRECTORY)?;
    }
    for (path, contents, mode) in files(&settings) {
        write(Path::new(&path), contents.as_bytes(), mode)?;
    }
    if let Some(name) = serde_json::from_slice::<serde_json::Value>(&message)?["time-zone"].as_str()
        && let Err(error) = zone::follow(Path::new("/etc"), name)
    {
        reporter.warn(format!("could not set the workstation's time zone `{name}`: {error}"));
    }
    Ok(())
}

/// Returns the path, contents and mode of each file to write.
fn files(settings: &Settings) -> Vec<(String, String, u32)> {
    let mut files = vec![
        (ENGINE_ENVIRONMENT.to_owned(), settings.engine_environment(), 0o600),
        (format!("{WORKSTATION_CERTS}/workstation.pem"), settings.ca_certificates.clone(), 0o644),
    ];
    let is_name = |name: &str| !name.contains('/') && name != "..";
    for (registry, entries) in settings.registry_certificates.iter().filter(|(name, _)| is_name(name)) {
        for (name, contents) in entries.iter().filter(|(name, _)| is_name(name)) {
            files.push((format!("{WORKSTATION_CERTS_D}/{registry}/{name}"), contents.clone(), 0o600));
        }
    }
    files
}

fn write(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::options().write(true).create_new(true).mode(mode).open(path)?.write_all(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_private_and_names_stay_in_their_directory() {
        let message =
            br#"{"registry-certificates": {"r:5000": {"c.key": "k", "../x": "x"}, "..": {"y": "y"}}}"#;
        let files = files(&Settings::parse(message).unwrap());
        let modes: Vec<_> = files.iter().map(|(path, _, mode)| (path.as_str(), *mode)).collect();
        let expected = [
            ("/run/hostos/engine.env", 0o600),
            ("/run/hostos/certs/workstation.pem", 0o644),
            ("/run/hostos/certs.d/r:5000/c.key", 0o600),
        ];
        assert_eq!(modes, expected);
    }
}

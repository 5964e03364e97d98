//! The config of a machine that replaces another Linux: see [`install_api::takeover`].

use std::path::Path;
use std::{fs, io};

use hostos_config::data_url;
use hostos_provision::{Source, SourceError};
use install_api::takeover::{CONFIG_FILE, DIRECTORY, OWN_CONFIG};

use crate::config::ConfigError;
use crate::{installer, keep, own_disk};

const NETWORK_FILES: &str = "/etc/systemd/network";

/// Returns whether to ignore the provider's user data and ssh keys, because they were meant for the system that this
/// machine replaced.
pub(crate) fn ignores_provider(command_line: &str) -> bool {
    command_line.split_whitespace().any(|argument| argument == OWN_CONFIG)
}

/// Returns the config of a machine that replaced another Linux. On such a machine, all other configs are ignored.
/// Returns `None` on other machines.
pub(crate) fn config(command_line: &str) -> Result<Option<Source>, ConfigError> {
    if !ignores_provider(command_line) {
        return Ok(None);
    }
    if installer::is_running() {
        let unreadable =
            |source| SourceError::Read { path: CONFIG_FILE.into(), device: DIRECTORY.into(), source };
        let bytes = fs::read(Path::new(DIRECTORY).join(CONFIG_FILE)).map_err(unreadable)?;
        return Ok(Some(Source { bytes, name: "the config in the initramfs".into() }));
    }
    let source = match own_disk::reset_config()? {
        None => own_disk::config()?,
        reset => reset,
    };
    if let Some(Err(error)) = source.as_ref().map(prepare_network) {
        tracing::warn!(%error, "only DHCP configures the network");
    }
    Ok(source)
}

/// Writes the config's network files before the rest of the config, because fetching the rest may need a network that
/// has no DHCP.
fn prepare_network(source: &Source) -> io::Result<()> {
    // An invalid config is reported when it is applied.
    let Ok((config, _)) = hostos_config::parse(&source.bytes, &source.name) else { return Ok(()) };
    for file in &config.storage.files {
        let path = Path::new(&file.path);
        let may_be_early = path.starts_with(NETWORK_FILES) && file.overwrite == Some(true);
        if may_be_early
            && let Some(Ok(bytes)) = file.contents.source.as_deref().map(data_url::decode)
            && let Ok(text) = String::from_utf8(bytes)
        {
            keep::replace(path, &text)?;
        }
    }
    Ok(())
}

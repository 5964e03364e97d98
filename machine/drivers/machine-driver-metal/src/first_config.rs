//! The Ignition config of an installed disk's first boot: the machine's identity, its public login key, and the user's config.

use install_api::search::MARKER;
use machine_core::driver::{DriverError, MachineDir};
use machine_provision::first_config;
use serde_json::json;

use crate::USER;

pub(crate) struct FirstConfig {
    pub(crate) text: String,
    /// The digest by which a repeated command recognises the config. It leaves out the [`MARKER`], so that it still
    /// matches an installation that release 0.5.0 began.
    pub(crate) digest: String,
}

/// Renders the config, and creates the machine's login key if it has none.
pub(crate) fn render(machine: &MachineDir) -> Result<FirstConfig, DriverError> {
    let key = machine_provision::generate_login_key(machine)?;
    let users = [USER, "root"].map(|name| json!({ "name": name, "sshAuthorizedKeys": [key] }));
    let marker = first_config::file(MARKER, 0o644, "`rmachine create` has not finished.\n");
    Ok(FirstConfig {
        text: first_config::render(machine, &users, vec![marker])?,
        digest: first_config::digest(&first_config::render(machine, &users, Vec::new())?),
    })
}

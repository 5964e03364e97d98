//! The Ignition config of an installed disk's first boot: the machine's identity, its public login key, and the user's config.

use machine_core::driver::{DriverError, MachineDir};
pub(crate) use machine_provision::first_config::digest;
use serde_json::json;

use crate::USER;

/// Renders the config, and creates the machine's login key if it has none.
pub(crate) fn render(machine: &MachineDir) -> Result<String, DriverError> {
    let key = machine_provision::generate_login_key(machine)?;
    let users = [USER, "root"].map(|name| json!({ "name": name, "sshAuthorizedKeys": [key] }));
    machine_provision::first_config::render(machine, &users, Vec::new())
}

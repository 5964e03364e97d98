//! Builds the Ignition configs of the installer and of the installed system. Both have the same network settings and
//! logins, so if the installer is reachable, the installed system will be too.

use std::collections::{BTreeMap, BTreeSet};

use machine_core::driver::{DriverError, MachineDir};
use machine_core::ignition::SPEC_VERSION;
use machine_provision::first_config::{self, file};
use machine_ssh::KeyPair;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const HOST_KEY: &str = "/etc/ssh/ssh_host_ed25519_key";
const PUBLIC_HOST_KEY: &str = "/etc/ssh/ssh_host_ed25519_key.pub";

/// What the new system keeps of the old one.
#[derive(Serialize, Deserialize)]
pub(crate) struct Kept {
    pub(crate) user: String,
    /// Lines of `authorized_keys`.
    pub(crate) keys: BTreeSet<String>,
    /// The text of each file, by its path.
    pub(crate) files: BTreeMap<String, String>,
    /// The IPv4 addresses that DHCP should grant again.
    pub(crate) leases: Vec<String>,
}

impl Kept {
    pub(crate) fn for_installer(&self, host_key: &KeyPair) -> String {
        let mut files = self.files();
        files.push(file(HOST_KEY, 0o600, &host_key.private));
        files.push(file(PUBLIC_HOST_KEY, 0o644, &format!("{}\n", host_key.public)));
        let config = json!({
            "ignition": { "version": SPEC_VERSION }, "passwd": { "users": self.users() }, "storage": { "files": files },
        });
        config.to_string()
    }

    /// Renders the config for the installed disk. The installer adds its host key to it.
    pub(crate) fn for_disk(&self, machine: &MachineDir) -> Result<String, DriverError> {
        let config = first_config::render(machine, &self.users(), self.files())?;
        let parsed: Value = serde_json::from_str(&config).expect("a rendered config is JSON");
        let mut files = parsed["storage"]["files"].as_array().into_iter().flatten();
        if files.any(|file| file["path"] == HOST_KEY || file["path"] == PUBLIC_HOST_KEY) {
            return Err(DriverError::check(format!(
                "the config of `--ignition` writes {HOST_KEY} or its public half"
            ))
            .hint("leave that out: rmachine tells the new system from the old one by a new key"));
        }
        Ok(config)
    }

    fn files(&self) -> Vec<Value> {
        self.files.iter().map(|(path, text)| file(path, 0o644, text)).collect()
    }

    fn users(&self) -> Vec<Value> {
        let built_in = ["core", "root"];
        let mut users = built_in.map(|name| json!({ "name": name, "sshAuthorizedKeys": self.keys })).to_vec();
        if !built_in.contains(&self.user.as_str()) {
            let groups = ["sudo", "systemd-journal", "docker"];
            users.push(json!({ "name": self.user, "groups": groups, "sshAuthorizedKeys": self.keys }));
        }
        users
    }
}

//! The part of `config.json` that describes a server. Keys shared with docker-machine keep docker-machine's spelling.

use std::net::SocketAddr;

use machine_core::driver::{DriverError, MachineDir};
use machine_core::files::LOGIN_KEY;
use machine_core::ports::{ENGINE_PORT, SSH_PORT};
use machine_driver::Arch;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Server;

/// The provider's settings in a driver's data. `None` for a machine that docker-machine created.
#[must_use]
pub fn stored_settings(data: &Value) -> Option<&Value> {
    data.get("ProviderSettings")
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ServerRecord {
    #[serde(rename = "IPAddress")]
    pub(crate) address: String,
    #[serde(rename = "PrivateIPAddress", skip_serializing_if = "String::is_empty")]
    pub(crate) private_address: String,
    #[serde(rename = "SSHAddress", skip_serializing_if = "String::is_empty")]
    ssh_address: String,
    #[serde(rename = "SSHUser")]
    pub(crate) ssh_user: String,
    #[serde(rename = "SSHPort")]
    ssh_port: u16,
    #[serde(rename = "SSHKeyPath")]
    ssh_key_path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    engine_port: Option<u16>,
    /// The provider's id of the server, set once the server has run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) provider_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider_settings: Option<Value>,
    /// The remaining keys of a record that docker-machine wrote. `Arch` is kept here instead of in a typed field, since
    /// plugins may store a value of any type under that key.
    #[serde(flatten)]
    other: Map<String, Value>,
}

impl ServerRecord {
    pub(crate) fn new(machine: &MachineDir, settings: Value) -> Self {
        let ssh_key_path = machine.relative_dir().join(LOGIN_KEY).display().to_string();
        Self { ssh_key_path, provider_settings: Some(settings), ..Self::default() }
    }

    pub(crate) fn load(data: Value) -> Result<Self, DriverError> {
        serde_json::from_value(data)
            .map_err(|error| DriverError::failed("config.json does not describe a server").source(error))
    }

    pub(crate) fn is_from_docker_machine(&self) -> bool {
        self.provider_settings.is_none()
    }

    pub(crate) fn set_arch(&mut self, arch: Arch) {
        if !arch.is_amd64() {
            self.other.insert("Arch".into(), arch.name().into());
        }
    }

    pub(crate) fn set_setting(&mut self, key: &str, value: impl Into<Value>) {
        if let Some(Value::Object(settings)) = &mut self.provider_settings {
            settings.insert(key.into(), value.into());
        }
    }

    pub(crate) fn has_server(&self) -> bool {
        self.provider_id.is_some() || self.is_from_docker_machine()
    }

    /// Updates the addresses from a running server, which may have been restarted at its provider.
    pub(crate) fn follow(&mut self, server: &Server) {
        let is_reported = server.address.or(server.private_address).is_some();
        // A record from docker-machine is updated only if the server's address has changed.
        let has_moved = self.address.parse().ok() != server.address;
        if is_reported && (has_moved || !self.is_from_docker_machine()) {
            self.set_addresses(server);
        }
    }

    fn set_addresses(&mut self, server: &Server) {
        [self.address, self.private_address, self.ssh_address] =
            [server.address, server.private_address, server.ssh_address]
                .map(|address| address.map(|it| it.to_string()).unwrap_or_default());
    }

    pub(crate) fn update(&mut self, server: Server) {
        self.set_addresses(&server);
        self.ssh_user = server.ssh_user;
        self.ssh_port = server.ssh_port;
        self.engine_port = Some(server.engine_port);
        self.provider_id = Some(server.id);
    }

    pub(crate) fn engine(&self) -> Option<SocketAddr> {
        let port = self.engine_port.filter(|port| *port != 0).unwrap_or(ENGINE_PORT);
        Some(SocketAddr::new(self.address.parse().ok()?, port))
    }

    pub(crate) fn ssh(&self) -> Option<SocketAddr> {
        let address = self.ssh_address.parse().or_else(|_| self.address.parse()).ok()?;
        Some(SocketAddr::new(address, if self.ssh_port == 0 { SSH_PORT } else { self.ssh_port }))
    }
}

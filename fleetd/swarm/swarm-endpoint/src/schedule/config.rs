//! The fields of a container's configuration that decide where it can run.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use swarm_api::{Labels, Protocol};
use swarm_core::placement::{Request, Reservation, plain};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Config {
    pub(crate) image: String,
    pub(crate) env: Vec<String>,
    pub(crate) labels: Labels,
    pub(crate) host_config: HostConfig,
    networking_config: NetworkingConfig,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct HostConfig {
    pub(crate) cpu_shares: i64,
    nano_cpus: i64,
    memory: i64,
    memory_reservation: i64,
    port_bindings: BTreeMap<String, Option<Vec<PortBinding>>>,
    binds: Vec<String>,
    mounts: Vec<Mount>,
    links: Vec<String>,
    volumes_from: Vec<String>,
    network_mode: String,
    pid_mode: String,
    ipc_mode: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PortBinding {
    host_port: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Mount {
    source: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkingConfig {
    endpoints_config: BTreeMap<String, Value>,
}

impl Config {
    /// Returns the containers that this container shares something with.
    pub(crate) fn dependencies(&self) -> Vec<&str> {
        let host = &self.host_config;
        let modes = [&host.network_mode, &host.pid_mode, &host.ipc_mode];
        let named = host.links.iter().chain(&host.volumes_from).filter_map(|it| it.split(':').next());
        named.chain(modes.into_iter().filter_map(|mode| mode.strip_prefix("container:"))).collect()
    }

    /// Returns the container's networks, except those that every engine has.
    pub(crate) fn networks(&self) -> Vec<&str> {
        let all = self.networking_config.endpoints_config.keys().chain([&self.host_config.network_mode]);
        let mut names: Vec<_> = all.map(String::as_str).collect();
        names.retain(|name| {
            !["", "default", "bridge", "host", "none"].contains(name) && !name.starts_with("container:")
        });
        names.dedup();
        names
    }

    /// Returns the container's named volumes.
    pub(crate) fn volumes(&self) -> Vec<&str> {
        let binds = self.host_config.binds.iter().filter_map(|bind| Some(bind.split_once(':')?.0));
        let sources = binds.chain(self.host_config.mounts.iter().map(|mount| mount.source.as_str()));
        sources.filter(|source| source.starts_with(char::is_alphanumeric)).collect()
    }
}

/// What a container holds on its machine.
#[derive(Clone, Default)]
pub(crate) struct Usage {
    pub(crate) reservation: Reservation,
    pub(crate) ports: Vec<(Protocol, u32)>,
}

impl Usage {
    pub(crate) fn of(host: &HostConfig, labels: &Labels) -> Self {
        let mut ports = Vec::new();
        for (port, bindings) in &host.port_bindings {
            let protocol = port.split_once('/').and_then(|(_, name)| name.parse().ok()).unwrap_or_default();
            let numbers =
                bindings.iter().flatten().filter_map(|binding| binding.host_port.parse::<u32>().ok());
            ports.extend(numbers.filter(|number| *number != 0).map(|number| (protocol, number)));
        }
        let reservation = plain::reservation(labels, host.nano_cpus, host.memory, host.memory_reservation);
        Self { reservation, ports }
    }

    pub(super) fn request(&self) -> Request {
        Request { reservation: self.reservation, host_ports: self.ports.clone(), ..Request::default() }
    }
}

//! The options of a machine that do not depend on its driver. The keys are docker-machine's, so that `inspect --format
//! '{{.HostOptions…}}'` of old scripts keeps working. All paths are relative to the store.

use serde::{Deserialize, Serialize};

use crate::MachineName;

/// All options of a machine except the driver's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostOptions {
    /// The engine's options.
    pub engine_options: EngineOptions,
    /// The options by which the machine finds the other machines of its swarm.
    pub swarm_options: SwarmOptions,
    /// The paths of the machine's keys.
    pub auth_options: AuthOptions,
    /// The path of the user's Ignition config, which is merged into the machine's config, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ignition: String,
    /// The cluster whose network the machine is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<MachineName>,
}

/// The options of a machine's engine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EngineOptions {
    /// Further `key=value` settings, or bare flags.
    pub arbitrary_flags: Vec<String>,
    /// `NAME=value` for the engine's environment.
    pub env: Vec<String>,
    /// Registries that may be contacted without TLS.
    pub insecure_registry: Vec<String>,
    /// `key=value` labels.
    pub labels: Vec<String>,
    /// Mirrors that are tried before the real registry.
    pub registry_mirror: Vec<String>,
    /// Storage driver, or empty for the engine's choice.
    pub storage_driver: String,
    /// The URL from which docker-machine installs the engine. It is part of the record's format, but rmachine does not
    /// use it.
    #[serde(rename = "InstallURL")]
    pub install_url: String,
}

/// How a machine finds the other machines of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SwarmOptions {
    /// Whether the machine is part of a swarm.
    pub is_swarm: bool,
    /// Whether the machine is a swarm master.
    pub master: bool,
    /// The address that the machine advertises, or empty for its own address.
    pub address: String,
    /// Discovery URL, or empty.
    pub discovery: String,
    /// Where a master listens.
    pub host: String,
    /// Image of classic Swarm's agent; kept for scripts that read it.
    pub image: String,
    /// Placement strategy.
    pub strategy: String,
    /// Extra `key=value` flags for a master.
    pub arbitrary_flags: Vec<String>,
    /// Extra `key=value` flags for a member.
    pub arbitrary_join_flags: Vec<String>,
    /// Classic Swarm's switch for unfinished features.
    pub is_experimental: bool,
}

/// Where the keys of a machine are, relative to the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthOptions {
    /// The CA's directory.
    pub cert_dir: String,
    /// The CA's certificate.
    pub ca_cert_path: String,
    /// The CA's key.
    pub ca_private_key_path: String,
    /// The client's certificate.
    pub client_cert_path: String,
    /// The client's key.
    pub client_key_path: String,
    /// The machine's certificate.
    pub server_cert_path: String,
    /// The machine's key.
    pub server_key_path: String,
    /// Directory with what a client of this machine needs: `DOCKER_CERT_PATH`.
    pub store_path: String,
    /// Further names and addresses in the machine's certificate.
    #[serde(rename = "ServerCertSANs")]
    pub server_cert_sans: Vec<String>,
}

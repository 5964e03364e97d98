//! Settings of the workstation that a local machine receives at every boot, as JSON in fw_cfg.
//!
//! The settings may hold passwords and keys, so the machine keeps them in memory only. They are in no snapshot or
//! export, and a setting that is removed on the workstation is gone from the machine after the next boot. Unknown
//! fields are skipped. The time that the kernel takes to read fw_cfg grows with the square of the data's size, so
//! senders limit the size of each part.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

/// Where QEMU's fw_cfg holds the settings.
pub const FW_CFG: &str = "opt/org.rmachine/workstation";

/// The path of the machine's copy of the settings. Only root can read it.
pub const PATH: &str = "/run/hostos/workstation.json";

/// The machine's copy of [`Settings::network`], in JSON. The workstation replaces it when its network changes.
pub const NETWORK_PATH: &str = "/run/hostos/workstation-network.json";
/// The file with a JSON array of the TCP ports that are in use by other programs on the workstation. The engine avoids
/// these ports.
pub const TAKEN_PORTS_PATH: &str = "/run/hostos/workstation-ports.json";

/// The address at which a machine on QEMU's user network reaches the workstation's loopback interface.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 2);

/// All settings that the workstation passes to a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Settings {
    /// The proxy settings that the engine uses to reach registries.
    pub proxy: Proxy,
    /// CAs to trust beside the public ones, in PEM format.
    pub ca_certificates: String,
    /// The contents of `certs.d`, by registry (`HOST[:PORT]`) and file name.
    pub registry_certificates: BTreeMap<String, BTreeMap<String, String>>,
    /// The workstation's search domains and hosts file.
    pub names: crate::names::Names,
    /// Whether containers may use the workstation's ssh agent.
    pub ssh_agent: bool,
    /// The workstation's routes and name servers.
    pub network: Network,
}

/// The workstation's network settings that QEMU's user network hides from the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Network {
    /// The destinations of the workstation's routes, each as an address and a prefix length. Container networks should
    /// not overlap them.
    pub routes: Vec<(Ipv4Addr, u8)>,
    /// The workstation's name servers, except for the first one, which QEMU itself queries. The addresses are as the
    /// machine sees them.
    pub name_servers: Vec<IpAddr>,
    /// The search domains, which a VPN may have changed since the machine's boot.
    pub search: Vec<String>,
}

impl Network {
    /// Serialises the settings as JSON, in the form in which they are stored at [`NETWORK_PATH`].
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("addresses are plain JSON")
    }
}

/// Proxy settings, with addresses as the machine sees them. Empty means not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Proxy {
    /// The value of `HTTP_PROXY`.
    pub http: String,
    /// The value of `HTTPS_PROXY`.
    pub https: String,
    /// The value of `NO_PROXY`.
    pub no_proxy: String,
}

impl Settings {
    /// Parses the settings from JSON.
    pub fn parse(message: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(message)
    }

    /// Renders an `EnvironmentFile` with the workstation's proxy settings as defaults for the engine. The variables
    /// have the prefix `ENGINED_DEFAULT_`, so that any proxy setting made on the machine takes precedence.
    #[must_use]
    pub fn engine_environment(&self) -> String {
        let variables = [
            ("HTTP_PROXY", self.proxy.http.clone()),
            ("HTTPS_PROXY", self.proxy.https.clone()),
            ("NO_PROXY", self.proxy.no_proxy.clone()),
        ];
        let mut file = String::new();
        for (name, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"");
            file.push_str(&format!("ENGINED_DEFAULT_{name}=\"{value}\"\n"));
        }
        file
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_fields_are_skipped_and_values_are_quoted() {
        let settings = Settings::parse(br#"{"new": 1, "proxy": {"https": "http://a:\"$\\@p:1"}}"#).unwrap();
        assert_eq!(settings.engine_environment(), "ENGINED_DEFAULT_HTTPS_PROXY=\"http://a:\\\"$\\\\@p:1\"\n");
        assert_eq!(Settings::parse(b"{}").unwrap().engine_environment(), "");
    }
}

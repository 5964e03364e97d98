//! The one way in which a hosted machine becomes a member: a typed [`Request`] that the machine stores and performs.
//! Ignition, ssh, a network boot and discovery only deliver the request.
//!
//! | module | contents |
//! | --- | --- |
//! | `cluster_core::joining` | the order of the steps |
//! | [`delivery`] | storing a request on a running machine, and withdrawing it |
//! | [`steps`] | performing it, in `kv.service` before kvd starts and in fleetd, also after a reboot |
//!
//! The machine creates its own key. A founder signs its certificate with the CA's key from the request. Any other
//! machine presents an invitation to a manager, and joins in its final role, so a worker never has the CA's key.

pub mod delivery;
pub mod steps;

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
pub use cluster_core::joining::REQUEST_FILE;
use cluster_core::settings;
use fleet_join::MemberRole;
use serde::{Deserialize, Serialize};

use crate::hosted::{self, OWN_PORTS};
use crate::voters::url;

const FORMAT: u32 = 1;
const DIRECTORY: &str = "/var/lib/fleet";

/// Everything that a machine needs to become a member.
#[derive(Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Request {
    format: u32,
    /// The id in the machine's certificate.
    pub id: String,
    /// The name of the machine's member of the store.
    pub name: String,
    /// The address at which the other members reach the machine.
    pub address: Ipv4Addr,
    pub way: Way,
    /// The addresses of the other managers.
    pub managers: Vec<Ipv4Addr>,
    /// The `key=value` metadata that units can require.
    pub metadata: Vec<String>,
    pub heartbeat_ms: u32,
    /// Whether the machine often waits seconds for a CPU, and needs longer timeouts.
    pub is_slow: bool,
    /// Whether the cluster that this machine founds encrypts its overlay networks, even between private addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypts_overlays: bool,
    /// The machine's signing request and key, which are stored before the invitation is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<[String; 2]>,
    #[serde(default)]
    is_learner: bool,
}

/// Whether the cluster is new.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Way {
    /// Found the cluster, as a manager.
    Found {
        /// The CA's certificate and key, in PEM.
        authority: [String; 2],
        /// The names for the machine's certificate.
        names: Vec<String>,
        /// The start of that certificate's lifetime in seconds since 1970, since the machine's clock may be wrong.
        now: i64,
        certificate_days: u16,
        /// The token that distinguishes two stores with the same addresses.
        store_token: String,
        founders: Founders,
    },
    /// Join a cluster with a token, which is usually an invitation for this machine alone. A machine that has its
    /// certificate already needs none.
    Join { token: String, role: MemberRole },
}

/// How the initial members of a store find each other.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Founders {
    /// Their names and addresses, this machine's among them.
    Listed(Vec<(String, Ipv4Addr)>),
    /// The URL of a discovery service.
    Discovery(String),
}

impl Request {
    /// Creates a request with the usual timeouts, and without metadata or other managers.
    #[must_use]
    pub fn new(id: String, name: String, address: Ipv4Addr, way: Way) -> Self {
        Self {
            format: FORMAT,
            id,
            name,
            address,
            way,
            managers: Vec::new(),
            metadata: Vec::new(),
            heartbeat_ms: settings::HEARTBEAT_MS,
            is_slow: false,
            encrypts_overlays: false,
            key: None,
            is_learner: false,
        }
    }

    /// Parses a request, and refuses one of a newer release.
    pub fn parse(text: &str) -> Result<Self> {
        let value: serde_json::Value = serde_json::from_str(text)?;
        ensure!(value["format"] == FORMAT, "it has the format {}; upgrade this machine", value["format"]);
        Ok(serde_json::from_value(value)?)
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a request is plain JSON")
    }

    #[must_use]
    pub fn role(&self) -> MemberRole {
        match self.way {
            Way::Found { .. } => MemberRole::Manager,
            Way::Join { role, .. } => role,
        }
    }

    /// Returns the lines of `/etc/environment`, which units read.
    #[must_use]
    pub fn variables(&self) -> Vec<String> {
        settings::environment(self.address.into(), &self.stores())
    }

    /// Returns each file of settings, with the lines that this request needs in it.
    pub(crate) fn settings(&self) -> Vec<(&'static str, Vec<String>)> {
        let timeouts = if self.is_slow { settings::SLOW_FLEET_TIMEOUTS } else { settings::FLEET_TIMEOUTS };
        let mut fleet = settings::fleet(self.address.into(), &self.stores(), timeouts);
        if !self.metadata.is_empty() {
            fleet.push(format!("metadata = {}", self.metadata.join(",")));
        }
        let mut files = vec![(settings::ENVIRONMENT_FILE, self.variables())];
        if self.role() == MemberRole::Manager {
            let key = hosted::keys::Keys::default().path("ca-key.pem");
            fleet.push(format!("authority_key_file = {}", key.display()));
            files.push((settings::STORE_FILE, self.store_settings()));
        }
        files.push((settings::FLEET_FILE, fleet));
        if self.encrypts_overlays {
            let (file, variable) = hosted::settings::ENCRYPT_OVERLAYS;
            files.push((file, vec![format!("{variable}=true")]));
        }
        files
    }

    fn store_settings(&self) -> Vec<String> {
        let mut lines = settings::store(self.address.into(), self.heartbeat_ms, true);
        lines.push(format!("ETCD_NAME={}", self.name));
        let Way::Found { store_token, founders, .. } = &self.way else {
            lines.push("ETCD_INITIAL_CLUSTER_STATE=existing".into());
            return lines;
        };
        lines.push("ETCD_INITIAL_CLUSTER_STATE=new".into());
        lines.push(format!("ETCD_INITIAL_CLUSTER_TOKEN={store_token}"));
        lines.push(match founders {
            Founders::Listed(all) => {
                let entry = |(name, at): &(String, Ipv4Addr)| format!("{name}={}", url(ports(*at).peers));
                format!("ETCD_INITIAL_CLUSTER={}", Vec::from_iter(all.iter().map(entry)).join(","))
            }
            Founders::Discovery(service) => format!("ETCD_DISCOVERY={service}"),
        });
        lines
    }

    /// Returns the store's endpoints, the machine's own first.
    fn stores(&self) -> Vec<String> {
        let own = (self.role() == MemberRole::Manager).then_some(OWN_PORTS.clients);
        own.into_iter().chain(self.managers.iter().map(|at| ports(*at).clients)).map(url).collect()
    }

    fn load() -> Result<Option<Self>> {
        let failed = || format!("could not read {REQUEST_FILE}");
        match std::fs::read_to_string(REQUEST_FILE) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            text => Self::parse(&text.with_context(failed)?).with_context(failed).map(Some),
        }
    }

    fn save(&self) -> Result<()> {
        crate::state::write_secret(Path::new(REQUEST_FILE), &self.to_json())
    }
}

/// Returns whether this machine has a request that it has not finished.
#[must_use]
pub fn is_pending() -> bool {
    Path::new(REQUEST_FILE).exists()
}

/// Locks the request, so that no step begins after it was withdrawn, and no two processes perform the same step.
async fn lock() -> Result<File> {
    let lock = || {
        std::fs::create_dir_all(DIRECTORY)?;
        File::open(DIRECTORY).and_then(|directory| directory.lock().map(|()| directory))
    };
    tokio::task::spawn_blocking(lock).await?.with_context(|| format!("could not lock {DIRECTORY}"))
}

fn ports(address: Ipv4Addr) -> crate::kvd::Ports {
    hosted::ports(address.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(way: Way, file: &str) -> String {
        let mut request = Request::new("id".into(), "a".into(), [10, 0, 0, 1].into(), way);
        request.managers = vec![[10, 0, 0, 2].into()];
        let files = Request::parse(&request.to_json()).unwrap().settings();
        files
            .into_iter()
            .filter(|(name, _)| *name == file)
            .flat_map(|(_, lines)| lines)
            .collect::<Vec<_>>()
            .join("\n")
    }

    #[test]
    fn only_a_founder_can_start_a_new_store_and_no_port_lacks_tls() {
        let join = |role| Way::Join { token: String::new(), role };
        let found = Way::Found {
            authority: Default::default(),
            names: Vec::new(),
            now: 0,
            certificate_days: 1,
            store_token: "t".into(),
            founders: Founders::Listed(vec![("a".into(), [10, 0, 0, 1].into())]),
        };
        let founder = text_of(found, settings::STORE_FILE);
        assert!(
            founder.contains("STATE=new") && founder.contains("CLUSTER=a=https://10.0.0.1:2380"),
            "{founder}"
        );
        assert!(!founder.contains("http://"), "{founder}");
        assert!(text_of(join(MemberRole::Manager), settings::STORE_FILE).contains("STATE=existing"));
        assert_eq!(text_of(join(MemberRole::Worker), settings::STORE_FILE), "");
        let worker = text_of(join(MemberRole::Worker), settings::FLEET_FILE);
        assert!(!worker.contains("127.0.0.1") && !worker.contains("ca-key"), "{worker}");
    }

    #[test]
    fn a_request_of_a_newer_release_is_refused() {
        let refusal = Request::parse(r#"{"format": 2}"#).err().unwrap();
        assert!(refusal.to_string().contains("upgrade this machine"), "{refusal}");
    }
}

//! The engine's networks: their configuration and their setup in the kernel.
//!
//! Address allocations are not stored. At startup they are rebuilt from the running containers.

mod addresses;
mod create;
mod default_bridge;
mod editor;
mod leaving;
mod manage;
mod predecessors;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use engine_api::network::{EndpointSettings, Ipam, IpamPool};
use engine_core::network::endpoint;
use engine_core::network::gateway::Candidate;
use engine_core::record::Record;
use engine_core::timestamp::Nanos;
use engine_core::{Error, Result};
use engine_data::{durable, identity};
use engine_net::dual_stack::ipam::{self, Source};
use engine_net::dual_stack::model::{DefaultRoutes, Network, Pool};
use engine_net::dual_stack::{Firewall, Ports, Subnet, bridge};
use engine_options::Config;
use engine_types::error::chain;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::overlays::Overlays;
use super::stale::Moved;

/// A network with everything the API shows of it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NetRecord {
    pub id: String,
    pub name: String,
    pub created: Nanos,
    /// The driver: `bridge`, `overlay`, `host` or `null`.
    pub driver: String,
    pub role: Role,
    pub ipam: Ipam,
    pub internal: bool,
    /// Whether the user chose the IPv4 subnet, which allows containers to request addresses.
    pub(crate) own_subnet: bool,
    /// Whether the user chose the IPv6 subnet, which allows containers to request addresses.
    pub(crate) own_subnet6: bool,
    /// Whether the bridge existed before the network, and so is not deleted with it.
    pub(crate) keeps_bridge: bool,
    pub attachable: bool,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub net: Network,
}

/// The role of a network in a swarm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    #[default]
    Local,
    /// The gateway bridge, `docker_gwbridge`. It has this role only if the engine, rather than a user, created it.
    Gateway,
    /// A swarm-scoped network, which the swarm's agent adds and removes.
    Swarm,
    /// The swarm network of the routing mesh.
    Ingress,
}

impl NetRecord {
    /// Describes this network as a candidate for providing the container's default route.
    pub(crate) fn candidate(&self, record: &Record, settings: &EndpointSettings) -> Candidate {
        let routes = |pool: Option<&Pool>| !self.internal && pool.is_some_and(|pool| pool.router().is_some());
        Candidate {
            network: self.name.clone(),
            priority: settings.gw_priority,
            internal: self.internal,
            routes: DefaultRoutes {
                ipv4: routes(self.net.pool.as_ref()),
                ipv6: routes(self.net.pool6.as_ref()) && endpoint::uses_ipv6(record, settings),
            },
        }
    }

    fn remove_bridge(&self) -> Result<()> {
        if self.keeps_bridge { Ok(()) } else { Ok(bridge::remove(&self.net)?) }
    }

    pub fn is_bridge(&self) -> bool {
        self.driver == "bridge"
    }

    pub fn is_overlay(&self) -> bool {
        self.driver == "overlay"
    }

    pub fn is_swarm(&self) -> bool {
        matches!(self.role, Role::Swarm | Role::Ingress)
    }

    pub fn scope(&self) -> &'static str {
        if self.is_swarm() { "swarm" } else { "local" }
    }

    /// Whether the engine created the network, rather than a user.
    pub fn is_predefined(&self) -> bool {
        matches!(self.name.as_str(), "bridge" | "host" | "none")
    }
}

/// All networks, and the host resources that they use.
pub(crate) struct Networks {
    dir: PathBuf,
    all: Mutex<BTreeMap<String, NetRecord>>,
    /// The lock that the [`editor::Editor`] holds.
    editing: Mutex<()>,
    pub(crate) leaving: leaving::Leaving,
    predecessors: predecessors::Predecessors,
    /// The address ranges for subnets that the user does not choose.
    sources: Vec<Source>,
    pub(crate) firewall: Firewall,
    pub(crate) ports: Ports,
    pub(crate) moved: Moved,
    pub(crate) names: engine_dns::Resolver,
    pub(crate) overlays: Overlays,
    /// The progress of setting up the bridges and the firewall after startup.
    stage: watch::Sender<Stage>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// No request needs the networks yet.
    Idle,
    /// A request is waiting for the networks.
    Wanted,
    /// The bridges and the firewall are set up.
    Up,
}

impl Networks {
    pub(crate) fn open(config: &Config) -> Result<Networks> {
        let dir = config.data_root.join("network");
        std::fs::create_dir_all(&dir)?;
        let mut all = BTreeMap::new();
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|e| e == "new") {
                // An interrupted write left this file. Failing to remove it is harmless.
                let _ = std::fs::remove_file(&path);
            }
            if path.extension().is_none_or(|e| e != "json") {
                continue;
            }
            match durable::read::<NetRecord>(&path) {
                Ok(Some(mut record)) => {
                    if !record.is_bridge() {
                        record.net = Network::default();
                    }
                    all.insert(record.id.clone(), record);
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::error!(path = %path.display(), %error, "unreadable network is left alone")
                }
            }
        }
        let networks = Networks {
            dir,
            all: Mutex::new(all),
            editing: Mutex::default(),
            leaving: leaving::Leaving::default(),
            predecessors: predecessors::Predecessors::default(),
            sources: sources(config)?,
            firewall: Firewall::new(),
            ports: Ports::new(),
            moved: Moved::default(),
            names: engine_dns::Resolver::new(config.exec_root.clone()),
            overlays: Overlays::new(config)?,
            stage: watch::Sender::new(Stage::Idle),
        };
        networks.make_predefined(config)?;
        // Enable forwarding before the first request is answered, because a client may then start something that relies
        // on forwarding.
        networks.forward(config);
        Ok(networks)
    }

    /// Applies `--ip-forward` for each address family that a network uses.
    fn forward(&self, config: &Config) {
        if !config.ip_forward {
            return;
        }
        let ipv6 = self.all().values().any(|network| network.net.pool6.is_some());
        let done = bridge::enable_forwarding().and_then(|()| match ipv6 {
            true => bridge::enable_forwarding6(),
            false => Ok(()),
        });
        if let Err(error) = done {
            tracing::warn!(error = %chain(&error), "could not turn on forwarding");
        }
    }

    /// Locks and returns all networks, by ID.
    pub(crate) fn all(&self) -> impl Deref<Target = BTreeMap<String, NetRecord>> + '_ {
        self.table()
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<String, NetRecord>> {
        self.all.lock().expect("no code panics holding it")
    }

    /// Finds a network by ID, name or ID prefix.
    pub(crate) fn find(&self, text: &str) -> Result<NetRecord> {
        let all = self.all();
        if let Some(found) = all.get(text).or_else(|| all.values().find(|n| n.name == text)) {
            return Ok(found.clone());
        }
        let mut starts = all.values().filter(|n| n.id.starts_with(text) && !text.is_empty());
        match (starts.next(), starts.next()) {
            (Some(found), None) => Ok(found.clone()),
            (Some(_), Some(_)) => {
                Err(Error::bad(format!("network {text} is ambiguous (2 matches found based on ID prefix)")))
            }
            _ => Err(Error::missing(format!("network {text} not found"))),
        }
    }

    fn save(&self, records: &[NetRecord]) -> Result<()> {
        let files: Vec<_> = records.iter().map(|r| (format!("{}.json", r.id), r.clone())).collect();
        Ok(durable::write_all(&self.dir, &files)?)
    }

    fn remove_record(&self, record: &NetRecord) -> Result<()> {
        Ok(std::fs::remove_file(self.dir.join(format!("{}.json", record.id)))?)
    }

    /// Subnets that a new network must not cover.
    fn used(&self) -> Result<Vec<Subnet>> {
        let mut used = bridge::used_subnets()?;
        used.extend(self.subnets());
        Ok(used)
    }

    fn subnets(&self) -> Vec<Subnet> {
        let all = self.all();
        all.values().flat_map(|n| n.net.pools()).map(|pool| pool.subnet).collect()
    }

    /// Triggers the setup of the initial bridges and firewall immediately, and waits until it is complete.
    pub(crate) async fn are_up(&self) {
        self.stage.send_if_modified(|stage| {
            let first = *stage == Stage::Idle;
            if first {
                *stage = Stage::Wanted;
            }
            first
        });
        self.once_up().await;
    }

    /// Waits until the initial bridges and firewall are set up, without triggering the setup.
    pub(crate) async fn once_up(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.stage.subscribe().wait_for(|stage| *stage == Stage::Up).await;
    }

    /// Waits until a request needs the initial bridges and firewall.
    pub(crate) async fn are_wanted(&self) {
        let _ = self.stage.subscribe().wait_for(|stage| *stage != Stage::Idle).await;
    }

    /// Announces that the initial bridges and firewall are set up.
    pub(crate) fn set_up(&self) {
        self.stage.send_replace(Stage::Up);
    }

    /// Creates the bridges of all networks after the engine has started.
    pub(crate) fn ensure_bridges(&self) {
        let all: Vec<NetRecord> = self.all().values().filter(|n| n.is_bridge()).cloned().collect();
        for record in all {
            if let Err(error) = bridge::ensure(&record.net) {
                tracing::error!(network = %record.name, error = %chain(&error), "could not set up the bridge");
            }
        }
    }
}

/// Returns the configured address ranges. If an address family has no configured range, Docker's default is added for
/// that family. The IPv6 default is a unique local range. It is derived from the engine's ID, so that the ranges of two
/// engines rarely collide.
fn sources(config: &Config) -> Result<Vec<Source>> {
    let given = config.address_pools.iter();
    let mut all: Vec<Source> =
        given.filter_map(|p| Some(Source { base: p.base.parse().ok()?, size: p.size })).collect();
    if all.iter().all(|source| source.base.is_ipv6()) {
        all.extend(ipam::default_sources());
    }
    if all.iter().all(|source| !source.base.is_ipv6()) {
        let id = identity::engine_id(&config.data_root).map_err(|e| Error::internal(e.to_string()))?;
        all.push(Source { base: unique_local(&id), size: 64 });
    }
    Ok(all)
}

/// Derives a unique local prefix from an ID: `fd` followed by 40 bits, as in RFC 4193.
fn unique_local(id: &str) -> Subnet {
    let digits = id.bytes().filter(u8::is_ascii_hexdigit).take(10);
    let bits =
        digits.fold(0u128, |all, digit| all << 4 | u128::from((digit as char).to_digit(16).unwrap_or(0)));
    Subnet::new(Ipv6Addr::from(0xfd << 120 | bits << 80), 48)
}

/// Returns the default host address for published ports. `None` means all addresses.
fn host_address(ip: IpAddr) -> Option<IpAddr> {
    Some(ip).filter(|ip| *ip != IpAddr::from([0, 0, 0, 0]))
}

/// Returns the requested pool, completed with the subnet and gateway that were chosen.
fn shown_pool(pool: &Pool, requested: Option<&IpamPool>) -> IpamPool {
    let mut shown = requested.cloned().unwrap_or_default();
    if shown.subnet.is_empty() {
        shown.gateway = pool.gateway.map(|g| g.to_string()).unwrap_or_default();
    }
    shown.subnet = pool.subnet.to_string();
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_engine_has_ipv6_addresses_of_its_own() {
        let of = |id| unique_local(id).to_string();
        assert_eq!(of("12345678-9abc-def0"), "fd12:3456:789a::/48");
        assert_ne!(of("12345678-9abc"), of("12345678-8abc"));
    }

    #[test]
    fn records_of_the_first_release_open() {
        let text = r#"{"id":"ab","name":"app","driver":"bridge","own_subnet":true,"net":{"bridge":"br-ab",
            "pool":{"subnet":"10.7.0.0/24","gateway":"10.7.0.1","range":"10.7.0.128/25","auxiliary":{},
            "taken":{},"last":"10.7.0.130"},"mtu":1500,"icc":true,"host_address":"127.0.0.1"}}"#;
        let record: NetRecord = serde_json::from_str(text).unwrap();
        let pool = record.net.pool.unwrap();
        assert_eq!((pool.subnet.to_string(), pool.gateway), ("10.7.0.0/24".into(), "10.7.0.1".parse().ok()));
        assert!(record.net.pool6.is_none() && !record.own_subnet6);
    }
}

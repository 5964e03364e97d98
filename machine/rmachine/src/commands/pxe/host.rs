//! Assigns a bare machine its name, its address, and the config that makes it a worker. The config travels unencrypted,
//! so it holds no key. Instead, the machine generates its own key and presents a single-use invitation to a member,
//! which issues the certificate.

use std::net::Ipv4Addr;
use std::time::Duration;

use fleet_join::MemberRole;
use machine_cluster::kv::Kv;
use machine_cluster::{authority, cluster, member};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::login_keys;
use machine_core::cluster::{Cluster, JOIN_UNIT, Member};
use machine_core::ignition::{self, Identity, Keys};
use machine_core::ports::ENGINE_PORT;
use machine_pxe::{Host, Known, Mac};
use machine_types::{EngineOptions, MachineName};
use serde_json::Value;
use swarm_node::joining::{Request, Way};

/// The lifetime of an invitation. It is long enough for the slowest machine to get from fetching its config to joining
/// the cluster.
const INVITED: Duration = Duration::from_secs(15 * 60);

/// Turns machines that boot from the network into workers of one cluster.
pub(super) struct ClusterHost {
    context: Context,
    cluster: MachineName,
    /// Whether the machines are on a real network, and not on the cluster's switch.
    is_on_lan: bool,
    /// Whether every image that is served can perform a request to join, which images up to 0.5.0 cannot.
    sends_requests: bool,
}

impl ClusterHost {
    pub(super) fn new(context: Context, cluster: MachineName, is_on_lan: bool, sends_requests: bool) -> Self {
        Self { context, cluster, is_on_lan, sends_requests }
    }

    fn admit(&self, known: &Known) -> Result<(MachineName, Ipv4Addr), Failure> {
        let _lock = cluster::lock(&self.context, &self.cluster)?;
        let mut kept = cluster::load(&self.context, &self.cluster)?;
        let name = name_in(&kept, known)?;
        let address = if self.is_on_lan {
            admit_at_own_address(&mut kept, &name, known)?
        } else {
            kept.admit_worker(&name, &known.mac.to_string())
                .map_err(|error| Failure::because("the machine has no address", &error))?
        };
        if let Some(member) = kept.members.get_mut(&name) {
            member.machine = Some(known.machine_id());
        }
        cluster::save(&self.context, &kept)?;
        Ok((name, address))
    }

    fn make(&self, known: &Known) -> Result<Value, Failure> {
        let (name, address) = self.admit(known)?;
        let kept = cluster::load(&self.context, &self.cluster)?;
        let id = known.machine_id();
        let dir = self.context.store.cluster(&self.cluster).join("pxe").join(name.as_str());
        let login = login_keys(&self.context, &dir, &name)?;
        // The cluster's CA may have been rotated since the server started.
        authority::reach_manager(&self.context, &self.cluster);
        let others: Vec<Ipv4Addr> =
            kept.others(&name).filter(|(_, it)| !it.worker).map(|(_, it)| it.address).collect();
        let names = [name.to_string(), address.to_string()];
        let token = Kv::of(&self.context, &self.cluster)?.invite(id, &names, INVITED)?;
        let identity = ignition::config(&Identity {
            name: &name,
            id,
            driver: "pxe",
            engine: &EngineOptions::default(),
            engine_port: ENGINE_PORT,
            ca: &login.ca,
            keys: Keys::OnBoard {
                cert: "/var/lib/fleet/tls/cert.pem",
                key: "/var/lib/fleet/tls/key.pem",
                after: JOIN_UNIT,
            },
            ssh_user: "core",
            ssh_authorized_key: &login.ssh_authorized_key,
        });
        let way = Way::Join { token, role: MemberRole::Worker };
        let mut request = Request::new(id.simple().to_string(), name.to_string(), address, way);
        request.managers = others;
        request.metadata = vec!["provider=pxe".to_owned()];
        let worker =
            member::network_boot_config(&self.context, &self.cluster, &request, self.sends_requests)?;
        let parse = |value: &Value| {
            hostos_config::parse(value.to_string().as_bytes(), "the machine's config")
                .map(|(config, _)| config)
                .map_err(|rejected| Failure::new(rejected.to_string()))
        };
        let whole = hostos_config::merge(&parse(&identity)?, &parse(&worker)?).to_json();
        serde_json::from_str(&whole).map_err(|error| Failure::because("the config is not valid JSON", &error))
    }
}

impl Host for ClusterHost {
    fn place(&self, known: &Known) -> Result<(String, Ipv4Addr), String> {
        let (name, address) = self.admit(known).map_err(|failure| failure.message)?;
        Ok((name.to_string(), address))
    }

    fn config(&self, known: &Known) -> Result<Value, String> {
        self.make(known).map_err(|failure| failure.message)
    }

    fn name(&self, known: &Known) -> Result<String, String> {
        let name = cluster::load(&self.context, &self.cluster).and_then(|kept| name_in(&kept, known));
        name.map(|name| name.to_string()).map_err(|failure| failure.message)
    }

    fn addresses(&self) -> Result<Vec<Ipv4Addr>, String> {
        let kept = cluster::load(&self.context, &self.cluster).map_err(|failure| failure.message)?;
        Ok(kept.members.values().map(|member| member.address).collect())
    }

    fn is_installed(&self, mac: Mac) -> bool {
        self.is_on_lan && installed_as(&self.context, mac).is_some()
    }
}

/// Returns the machine that is installed on the computer with this network card.
pub(super) fn installed_as(context: &Context, mac: Mac) -> Option<MachineName> {
    machine_store::cards::owners(&context.store).ok()?.remove(&mac.to_string())
}

/// Returns the machine's name in the cluster or, if it is not a member yet, the name that it will get.
fn name_in(cluster: &Cluster, known: &Known) -> Result<MachineName, Failure> {
    let mac = Some(known.mac.to_string());
    if let Some((name, member)) = cluster.members.iter().find(|(_, member)| member.mac == mac) {
        if !member.worker {
            return Err(Failure::new(format!("`{name}` is a manager, which must boot from its disk")));
        }
        return Ok(name.clone());
    }
    let [.., d, e, f] = known.mac.0;
    let name = known.name.clone().unwrap_or_else(|| format!("pxe-{d:02x}{e:02x}{f:02x}"));
    let name: MachineName =
        name.parse().map_err(|error| Failure::because("the machine has no good name", &error))?;
    if cluster.members.contains_key(&name) {
        return Err(Failure::new(format!("`{name}` is another machine of cluster `{}`", cluster.name)));
    }
    Ok(name)
}

fn admit_at_own_address(
    cluster: &mut Cluster,
    name: &MachineName,
    known: &Known,
) -> Result<Ipv4Addr, Failure> {
    super::lan::check_reachable(cluster)?;
    let address = known.address.ok_or_else(|| Failure::new("the machine's address is unknown"))?;
    // Refuse a manager's address, because the worker's certificate will name the address. Another worker's address is
    // allowed, since DHCP may have leased it again.
    if let Some((manager, _)) = cluster.members.iter().find(|(_, it)| !it.worker && it.address == address) {
        return Err(Failure::new(format!("{address} is the address of the manager `{manager}`")));
    }
    let mac = Some(known.mac.to_string());
    let new = Member { address, machine: None, founder: false, complete: false, worker: true, mac };
    cluster.members.entry(name.clone()).or_insert(new).address = address;
    Ok(address)
}

#[cfg(test)]
mod tests {
    use machine_pxe::Inventory;

    use super::*;

    #[test]
    fn a_worker_keeps_its_name_at_a_new_address_and_takes_nothing_of_a_manager() {
        let host = |last| Ipv4Addr::new(10, 0, 0, last);
        let head: MachineName = "head".parse().unwrap();
        let mut cluster =
            Cluster::new("lab".parse().unwrap(), String::new(), String::new(), Ipv4Addr::UNSPECIFIED);
        cluster.admit_at(&head, host(5)).unwrap();
        cluster.members.get_mut(&head).unwrap().complete = true;
        let mut admit = |name: &str, last| {
            let mut known = Inventory::default().hear(Mac([2; 6]), None, 0).clone();
            known.name = Some(name.into());
            known.address = Some(host(last));
            let name = name_in(&cluster, &known).ok()?;
            admit_at_own_address(&mut cluster, &name, &known).ok()?;
            Some(format!("{name} {}", cluster.members[&name].address))
        };
        assert_eq!(admit("head", 6), None);
        assert_eq!(admit("worker", 5), None);
        assert_eq!(admit("worker", 6).unwrap(), "worker 10.0.0.6");
        assert_eq!(admit("other", 7).unwrap(), "worker 10.0.0.7");
    }
}

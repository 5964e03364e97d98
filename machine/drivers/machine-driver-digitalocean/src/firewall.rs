//! A cluster's firewall, which applies to the droplets with the cluster's tag. It also filters traffic within their
//! VPC, and it drops any traffic that no rule allows, even outbound traffic.
//!
//! A rule may also deny traffic, and then overrides the allow rules of all firewalls of a droplet. Deny rules are the
//! user's: rmachine reports them, and never changes them.

use machine_cloud::{ApiResult, Call, ClusterNetwork, Firewall, Owner, RuleFormat};
use machine_core::driver::{DriverError, MachineDir};
use machine_core::firewall::{Ports, Rules, Source};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::Client;
use crate::cluster::{owner_of_tag, tag_of};
use crate::provider::DropletProvider;

pub(crate) const FIREWALLS: &str = "/v2/firewalls";
const ALL_PORTS: &str = "1-65535";

/// A firewall as the API describes it. An update resets every field that it omits.
#[derive(Serialize, Deserialize)]
pub(crate) struct CloudFirewall {
    #[serde(skip_serializing)]
    pub(crate) id: String,
    #[serde(skip_serializing)]
    status: String,
    pub(crate) name: String,
    pub(crate) droplet_ids: Option<Vec<u64>>,
    pub(crate) tags: Option<Vec<String>>,
    inbound_rules: Option<Vec<Value>>,
    outbound_rules: Option<Vec<Value>>,
}

impl CloudFirewall {
    /// Returns the firewall's owner, if rmachine created the firewall. The cluster's tag alone does not prove that,
    /// since users may apply their own firewalls to the tag, so the firewall's name must match too.
    pub(crate) fn owner(&self) -> Option<Owner> {
        let mut owners = self.tags.iter().flatten().filter_map(|tag| owner_of_tag(tag));
        owners.find(|owner| {
            self.name.starts_with("rmachine-") && self.name.ends_with(&ClusterNetwork::name_suffix(*owner))
        })
    }

    pub(crate) fn rules(&self) -> Rules {
        Format::read(self.inbound())
    }

    /// Returns the deny rules that block some of the traffic that `allowed` admits.
    fn denials_of(&self, allowed: &Rules) -> Rules {
        let mut denials = Rules::new();
        for entry in self.inbound().iter().filter(|entry| !is_allow(entry)) {
            let addresses = entry["sources"]["addresses"].as_array().into_iter().flatten();
            denials.extend(addresses.filter_map(|it| Some((ports_of(entry)?, it.as_str()?.parse().ok()?))));
        }
        denials.retain(|denied| allowed.iter().any(|it| it.0.overlaps(denied.0) && it.1.overlaps(denied.1)));
        denials
    }

    fn inbound(&self) -> &[Value] {
        self.inbound_rules.as_deref().unwrap_or_default()
    }
}

struct Format;

impl RuleFormat for Format {
    const SOURCES: &'static str = "/sources/addresses";

    fn ports(entry: &Value) -> Option<Ports> {
        if is_allow(entry) { ports_of(entry) } else { None }
    }

    fn entry(ports: Ports, source: Source) -> Value {
        json!({ "protocol": ports.protocol(), "ports": ports.range(), "sources": { "addresses": [source.to_string()] } })
    }

    fn has_other_sources(entry: &Value) -> bool {
        let mut kinds = entry["sources"].as_object().into_iter().flatten();
        kinds.any(|(kind, list)| kind != "addresses" && list.get(0).is_some())
    }
}

/// Returns whether an entry admits traffic, as an entry without an action does.
fn is_allow(entry: &Value) -> bool {
    entry["action"].as_str().is_none_or(|action| action == "allow")
}

/// Returns the ports of an entry for TCP or UDP, whatever its action is.
fn ports_of(entry: &Value) -> Option<Ports> {
    let range = entry["ports"].as_str().filter(|range| !["0", "all"].contains(range)).unwrap_or(ALL_PORTS);
    format!("{range}/{}", entry["protocol"].as_str()?).parse().ok()
}

/// The request for a new firewall.
pub(crate) fn describe(name: &str, tag: &str, ssh_port: u16) -> Value {
    let anywhere = json!({ "addresses": Source::ANYWHERE.map(|source| source.to_string()) });
    let mut inbound = vec![json!({ "protocol": "icmp", "sources": anywhere })];
    let mut outbound = vec![json!({ "protocol": "icmp", "destinations": anywhere })];
    for protocol in ["tcp", "udp"] {
        inbound.push(json!({ "protocol": protocol, "ports": ALL_PORTS, "sources": { "tags": [tag] } }));
        outbound.push(json!({ "protocol": protocol, "ports": ALL_PORTS, "destinations": anywhere }));
    }
    let inbound = Format::edit(&inbound, &ClusterNetwork::first_rules(ssh_port), &Rules::new());
    json!({ "name": name, "tags": [tag], "inbound_rules": inbound, "outbound_rules": outbound })
}

impl Client<'_> {
    pub(crate) fn firewall(&self, owner: Owner) -> ApiResult<Option<CloudFirewall>> {
        Ok(self.firewalls()?.into_iter().find(|firewall| firewall.owner() == Some(owner)))
    }

    fn firewalls(&self) -> ApiResult<Vec<CloudFirewall>> {
        self.list(&format!("{FIREWALLS}?"), "firewalls")
    }

    fn wait_until_applied(&self, CloudFirewall { id, name, .. }: &CloudFirewall) -> ApiResult<()> {
        let status = self.call.poll(self.call.timing.shutdown(), || {
            let firewall: CloudFirewall = self.get(&format!("{FIREWALLS}/{id}"), "firewall")?;
            Ok(Some(firewall.status).filter(|status| status != "waiting"))
        })?;
        match status.as_deref() {
            Some("failed") => {
                let error = DriverError::failed(format!("DigitalOcean could not apply the firewall {name}"));
                return Err(error.hint("see its droplets in DigitalOcean's control panel").into());
            }
            Some(_) => {}
            None => self
                .call
                .warn(format!("DigitalOcean has not yet applied the firewall {name} to every droplet")),
        }
        Ok(())
    }
}

impl Firewall for DropletProvider {
    fn rules(&self, call: &Call<'_>, machine: &MachineDir, network: &ClusterNetwork) -> ApiResult<Rules> {
        let client = self.client(call)?;
        let owner = network.owner(machine)?;
        let firewall = client.firewall(owner)?.ok_or_else(|| network.missing_firewall())?;
        let tag = tag_of(owner);
        let machines = network.other_members(machine)?.len() + 1;
        let mut tagged = client.droplets(&tag)?.len();
        if tagged < machines {
            tagged += client.gpu_droplets(&tag)?.len();
        }
        if tagged < machines {
            call.warn(format!(
                "the firewall protects only {tagged} of {machines} machines: each droplet needs the tag {tag}"
            ));
        }
        Ok(firewall.rules())
    }

    fn change(
        &self,
        call: &Call<'_>,
        machine: &MachineDir,
        network: &ClusterNetwork,
        add: &Rules,
        remove: &Rules,
    ) -> ApiResult<()> {
        let client = self.client(call)?;
        let owner = network.owner(machine)?;
        let tag = tag_of(owner);
        let mut tagged = client.firewalls()?;
        tagged.retain(|firewall| firewall.tags.iter().flatten().any(|it| *it == tag));
        for firewall in &tagged {
            for (ports, source) in firewall.denials_of(add) {
                call.warn(format!(
                    "{ports} stays closed to {source}: remove the deny rule of the firewall {} in DigitalOcean's \
                     control panel to open it",
                    firewall.name
                ));
            }
        }
        let own = tagged.into_iter().find(|firewall| firewall.owner() == Some(owner));
        let mut firewall = own.ok_or_else(|| network.missing_firewall())?;
        let inbound = Format::edit(firewall.inbound(), add, remove);
        if inbound != firewall.inbound() {
            firewall.inbound_rules = Some(inbound);
            // The API reports "all ports" as "0", but has been known to reject that value in requests, so send a range.
            // ICMP rules take no ports.
            for entry in firewall.inbound_rules.iter_mut().chain(&mut firewall.outbound_rules).flatten() {
                if let Some(ports) = ports_of(entry) {
                    entry["ports"] = ports.range().into();
                } else if let Some(fields) = entry.as_object_mut() {
                    fields.remove("ports");
                }
            }
            call.retry(|| client.send("PUT", &format!("{FIREWALLS}/{}", firewall.id), &json!(firewall)))?;
        }
        // Wait even if no rule changed, because a joining droplet has just been added to the firewall.
        client.wait_until_applied(&firewall)
    }
}

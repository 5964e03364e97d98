//! The rules of a cluster's firewall. The firewall filters only the public interface, and allows all outbound traffic
//! unless it has outbound rules.

use machine_cloud::{ApiResult, Call, ClusterNetwork, Firewall, RuleFormat};
use machine_core::driver::MachineDir;
use machine_core::firewall::{Ports, Rules, Source};
use serde_json::{Value, json};

use crate::Hetzner;
use crate::api::{Action, Api, Object};
use crate::cluster::{FIREWALL, warn_of_unprotected};

pub(crate) struct Format;

impl RuleFormat for Format {
    const SOURCES: &'static str = "/source_ips";

    fn ports(entry: &Value) -> Option<Ports> {
        if entry["direction"] != "in" {
            return None;
        }
        let range = entry["port"].as_str().filter(|range| *range != "any").unwrap_or("1-65535");
        format!("{range}/{}", entry["protocol"].as_str()?).parse().ok()
    }

    fn entry(ports: Ports, source: Source) -> Value {
        let sources = [source.to_string()];
        json!({ "direction": "in", "protocol": ports.protocol(), "port": ports.range(), "source_ips": sources })
    }
}

/// The rules of a new firewall.
pub(crate) fn first_entries(settings: &Hetzner) -> Vec<Value> {
    // A server accepts traffic that any of its firewalls allows, so the default rules would undo the restrictions in
    // the user's own firewalls.
    if !settings.firewalls.is_empty() {
        return Vec::new();
    }
    let anywhere = Source::ANYWHERE.map(|source| source.to_string());
    let icmp = json!({ "direction": "in", "protocol": "icmp", "source_ips": anywhere });
    Format::edit(&[icmp], &ClusterNetwork::first_rules(settings.ssh_port), &Rules::new())
}

impl Firewall for Hetzner {
    fn rules(&self, call: &Call<'_>, machine: &MachineDir, network: &ClusterNetwork) -> ApiResult<Rules> {
        let api = Api::new(self, call)?;
        let firewall = find(&api, machine, network)?;
        warn_of_unprotected(&api, network.owner(machine)?, &firewall)?;
        Ok(Format::read(firewall.items("rules")))
    }

    fn change(
        &self,
        call: &Call<'_>,
        machine: &MachineDir,
        network: &ClusterNetwork,
        add: &Rules,
        remove: &Rules,
    ) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        let firewall = find(&api, machine, network)?;
        let rules = Format::edit(firewall.items("rules"), add, remove);
        if rules == firewall.items("rules") {
            return Ok(());
        }
        let path = format!("/firewalls/{}/actions/set_rules", firewall.id);
        let actions: Vec<Action> =
            call.retry(|| api.send("POST", &path, &json!({ "rules": rules }))?.field("actions"))?;
        actions.iter().try_for_each(|action| api.finish(action))
    }
}

fn find(api: &Api<'_>, machine: &MachineDir, network: &ClusterNetwork) -> ApiResult<Object> {
    Ok(api.shared(FIREWALL, network.owner(machine)?)?.ok_or_else(|| network.missing_firewall())?)
}

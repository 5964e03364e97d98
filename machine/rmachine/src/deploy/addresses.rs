//! Tells the user where a deployed stack answers.

use std::net::IpAddr;

use machine_cluster::{cluster, joined};
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_workstation::ports::{ContainerPort, Request, call_companion, here};
use serde_json::Value;
use swarm_api::settings::ContainerSettings;

use super::observed::tasks_of;
use super::progress::is_running;
use super::swarm::{Swarm, items, name_of, stack_of, text};
use crate::table::align;

/// How many machines' addresses are shown for a port that all machines serve.
const MAX_ADDRESSES: usize = 3;

/// A machine, as far as its addresses are concerned.
struct Host {
    name: String,
    node: String,
    address: String,
    /// The ports that this workstation forwards to the machine, if the machine is a local one.
    forwards: Option<Vec<ContainerPort>>,
}

/// Prints the addresses of a stack's published ports. Returns whether the stack has any.
pub(crate) fn report(swarm: &Swarm<'_>, stack: &str) -> Result<bool, Failure> {
    let mut services = swarm.services()?;
    services
        .retain(|it| stack_of(it) == Some(stack) && !items(&it["Spec"]["EndpointSpec"]["Ports"]).is_empty());
    if services.is_empty() {
        return Ok(false);
    }
    services.sort_by(|a, b| name_of(a).cmp(name_of(b)));
    let tasks = swarm.current_tasks(stack)?;
    let hosts = hosts(swarm)?;
    let mut rows = vec![["SERVICE", "PORT", "ADDRESS"].map(str::to_owned).to_vec()];
    for service in &services {
        rows.extend(rows_of(service, &tasks_of(&tasks, service), &hosts));
    }
    put!("{}", align(&rows));
    Ok(true)
}

fn hosts(swarm: &Swarm<'_>) -> Result<Vec<Host>, Failure> {
    let context = swarm.context;
    let record = cluster::load(context, swarm.cluster)?;
    let mut hosts = Vec::new();
    for (name, member) in &record.members {
        // A machine that this workstation does not know has no address to show.
        let Ok(machine) = Machine::load(context, name) else { continue };
        let is_local = machine.forwards_published_ports();
        hosts.push(Host {
            name: name.to_string(),
            node: joined::fleet_id(context, name, member)
                .map(|id| swarm_api::node_id(&id))
                .unwrap_or_default(),
            address: machine.driver.address().unwrap_or_else(|| member.address.to_string()),
            forwards: is_local.then(|| call_companion(context, &machine, Request::Look)).transpose()?,
        });
    }
    Ok(hosts)
}

fn rows_of(service: &Value, tasks: &[Value], hosts: &[Host]) -> Vec<Vec<String>> {
    let container =
        serde_json::from_value(service["Spec"]["TaskTemplate"]["ContainerSpec"].clone()).unwrap_or_default();
    let settings = ContainerSettings::of(&container).unwrap_or_default();
    let mut rows = Vec::new();
    for port in items(&service["Endpoint"]["Ports"]) {
        let protocol = port["Protocol"].as_str().unwrap_or("tcp");
        let target = format!("{}/{protocol}", port["TargetPort"]);
        let published = port["PublishedPort"].as_u64().unwrap_or(0);
        let mut addresses = Vec::new();
        if port["PublishMode"] == "host" {
            let only_at =
                settings.port_addresses.get(&format!("{published}:{target}")).and_then(|it| it.first());
            let only_at = only_at.map(ToString::to_string);
            for task in tasks.iter().filter(|task| is_running(task)) {
                let Some(host) = hosts.iter().find(|host| host.node == text(&task["NodeID"])) else {
                    continue;
                };
                let mut bound = items(&task["Status"]["PortStatus"]["Ports"]).iter();
                let chosen =
                    bound.find(|it| it["TargetPort"] == port["TargetPort"] && it["Protocol"] == protocol);
                let chosen = chosen.and_then(|it| it["PublishedPort"].as_u64()).unwrap_or(0);
                let number = if published == 0 { chosen } else { published };
                addresses.push(match &only_at {
                    Some(address) => format!("{} on {}", with_port(address, number), host.name),
                    None => host
                        .address_of(number, protocol)
                        .unwrap_or_else(|| format!("port {number} of {}", host.name)),
                });
            }
        } else {
            addresses.extend(
                hosts.iter().filter_map(|host| host.address_of(published, protocol)).take(MAX_ADDRESSES),
            );
        }
        if addresses.is_empty() {
            addresses.push(format!("port {published} of the machines"));
        }
        rows.push(vec![name_of(service).to_owned(), target, addresses.join(", ")]);
    }
    rows
}

impl Host {
    /// Returns where this workstation reaches a port of the machine.
    fn address_of(&self, port: u64, protocol: &str) -> Option<String> {
        let Some(forwards) = &self.forwards else { return Some(with_port(&self.address, port)) };
        let mut open = forwards.iter().map(|it| &it.forward).filter(|it| it.host_port != 0);
        let found = open.find(|it| u64::from(it.guest_port) == port && it.protocol.to_string() == protocol);
        found.map(|forward| here(forward).to_string())
    }
}

fn with_port(address: &str, port: u64) -> String {
    match address.parse() {
        Ok(IpAddr::V6(_)) => format!("[{address}]:{port}"),
        _ => format!("{address}:{port}"),
    }
}

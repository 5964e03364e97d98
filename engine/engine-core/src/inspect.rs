//! Builds the parts of the `docker inspect` output that depend only on the container's record.

use std::collections::BTreeMap;

use engine_api::container::State as ShownState;
use engine_api::network::EndpointSettings;
use serde_json::{Value, json};

use crate::lifecycle::State;
use crate::record::Record;
use crate::{names, timestamp};

/// The `State` of a container.
pub fn shown_state(state: &State) -> ShownState {
    ShownState {
        status: state.status().into(),
        running: state.is_running(),
        paused: state.is_paused(),
        restarting: state.is_restarting(),
        oom_killed: state.oom_killed,
        dead: false,
        pid: state.pid(),
        exit_code: state.exit_code(),
        error: state.error.clone(),
        started_at: timestamp::rfc3339(state.started_at),
        finished_at: timestamp::rfc3339(state.finished_at),
        health: state.health.clone(),
    }
}

/// Returns the network aliases that the user gave, without the container's short ID.
pub fn own_aliases(record: &Record, settings: &EndpointSettings) -> Option<Vec<String>> {
    let short = names::short(&record.id);
    let given = settings.aliases.iter().flatten().filter(|a| *a != short).cloned();
    Some(given.collect()).filter(|given: &Vec<String>| !given.is_empty())
}

/// Returns a container's DNS names in a network. The first name is used for reverse lookups.
pub fn dns_names(record: &Record, settings: &EndpointSettings) -> Vec<String> {
    let mut names = vec![record.name.clone()];
    names.extend(own_aliases(record, settings).into_iter().flatten());
    names.extend([names::short(&record.id).to_owned(), record.config.hostname.clone()]);
    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| !name.is_empty() && seen.insert(name.clone()));
    names
}

/// Returns the container's `NetworkSettings`, without the fields that depend on the API version.
pub fn network_settings(record: &Record) -> Value {
    let empty = EndpointSettings::default();
    let bridge = record.networks.get("bridge").unwrap_or(&empty);
    let ports: BTreeMap<String, Value> =
        if record.state.is_alive() { shown_ports(record) } else { BTreeMap::new() };
    let sandbox_id = if record.sandbox.is_empty() { "" } else { record.id.as_str() };
    json!({
        "Bridge": "",
        "SandboxID": sandbox_id,
        "HairpinMode": false,
        "LinkLocalIPv6Address": "",
        "LinkLocalIPv6PrefixLen": 0,
        "Ports": ports,
        "SandboxKey": record.sandbox,
        "SecondaryIPAddresses": null,
        "SecondaryIPv6Addresses": null,
        "EndpointID": bridge.endpoint_id,
        "Gateway": bridge.gateway,
        "GlobalIPv6Address": bridge.global_ipv6_address,
        "GlobalIPv6PrefixLen": bridge.global_ipv6_prefix_len,
        "IPAddress": bridge.ip_address,
        "IPPrefixLen": bridge.ip_prefix_len,
        "IPv6Gateway": bridge.ipv6_gateway,
        "MacAddress": bridge.mac_address,
        "Networks": record.networks,
    })
}

/// Maps each published port to its bindings, and each merely exposed port to null.
fn shown_ports(record: &Record) -> BTreeMap<String, Value> {
    let mut shown: BTreeMap<String, Value> =
        record.config.exposed_ports.keys().map(|port| (port.clone(), Value::Null)).collect();
    if record.networks.is_empty() || matches!(record.host.network(), "host" | "none") {
        shown.clear();
    }
    for (port, bindings) in &record.ports {
        shown.insert(port.clone(), json!(bindings));
    }
    shown
}

//! What a service gets without asking for it, so that it behaves as under Compose and updates without an outage.
//!
//! These defaults depend only on the spec, so a stack gets the same ones with and without Compose on the workstation.

use serde_json::{Value, json};
use swarm_api::settings::OWN_NAMES_LABEL;

use crate::fields::{at, container, items, or, text};
use crate::lifetime::{UPDATE_SECTIONS, VOLUMES_LABEL, has_health_check};

/// Which defaults a spec has got, so that [`crate::Service::keep_deployed`] can take them out again.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Defaults {
    /// The networks on which the last alias is the container's host name.
    pub(crate) networks_with_hostname: Vec<String>,
    pub(crate) has_volumes_label: bool,
    pub(crate) has_restart_policy: bool,
    pub(crate) has_order: bool,
}

impl Defaults {
    pub(crate) fn add_to(&mut self, spec: &mut Value) {
        at(spec, "C.Labels")[OWN_NAMES_LABEL] = "true".into();
        self.add_hostname(spec);
        let orders = UPDATE_SECTIONS.map(|section| text(&spec[section]["Order"]));
        // The engine creates a missing directory, so a replica that moved would start on an empty one.
        let is_data =
            |mount: &Value| mount["BindOptions"]["CreateMountpoint"] == true && mount["ReadOnly"] != true;
        let can_wait =
            spec["Mode"]["Replicated"].is_object() && orders.iter().all(|order| order != "start-first");
        if can_wait
            && items(&container(spec)["Mounts"]).iter().any(is_data)
            && spec["Labels"][VOLUMES_LABEL].is_null()
        {
            spec["Labels"][VOLUMES_LABEL] = "wait".into();
            self.has_volumes_label = true;
        }
        if orders.iter().all(String::is_empty) && can_overlap(spec) {
            for section in UPDATE_SECTIONS {
                or(&mut spec[section], json!({ "Parallelism": 1 }));
                spec[section]["Order"] = "start-first".into();
            }
            self.has_order = true;
        }
    }

    fn add_hostname(&mut self, spec: &mut Value) {
        let hostname = text(&container(spec)["Hostname"]);
        if hostname.is_empty() || hostname.contains("{{") {
            return;
        }
        for network in at(spec, "T.Networks").as_array_mut().into_iter().flatten() {
            let target = text(&network["Target"]);
            let Some(aliases) = network.get_mut("Aliases").and_then(Value::as_array_mut) else { continue };
            if !aliases.is_empty() && aliases.iter().all(|alias| *alias != hostname) {
                aliases.push(hostname.as_str().into());
                self.networks_with_hostname.push(target);
            }
        }
    }
}

/// Whether a new task can safely run beside the one that it replaces. Several replicas show that the program tolerates
/// copies of itself, and the health check tells when the new task can take over.
fn can_overlap(spec: &Value) -> bool {
    let writes = |mount: &Value| mount["Type"] != "tmpfs" && mount["ReadOnly"] != true;
    let obstacles = [
        items(&container(spec)["Mounts"]).iter().any(writes),
        items(&spec["EndpointSpec"]["Ports"]).iter().any(|port| port["PublishMode"] == "host"),
        items(&spec["TaskTemplate"]["Networks"]).iter().any(|network| network["Target"] == "host"),
        !spec["TaskTemplate"]["Placement"]["MaxReplicas"].is_null(),
        spec["Labels"][VOLUMES_LABEL] == "wait",
    ];
    has_replicas(spec) && has_health_check(spec) && !obstacles.contains(&true)
}

pub(crate) fn has_replicas(spec: &Value) -> bool {
    spec["Mode"]["Replicated"]["Replicas"].as_u64().is_some_and(|replicas| replicas > 1)
}

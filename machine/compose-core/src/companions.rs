//! Tells the swarm which volumes must be created on one machine.
//!
//! A service that mounts the volumes of several others, as one for backups does, usually starts after them. The swarm
//! does not know that service yet when it chooses their machines, so each of them names the volumes of the others.

use std::collections::BTreeSet;

use swarm_api::volumes::BESIDE_LABEL;

use crate::Service;
use crate::fields::{container, items, text};

pub(crate) fn label(services: &mut [Service]) {
    let mounted = Vec::from_iter(services.iter().map(volumes));
    for (service, own) in services.iter_mut().zip(&mounted) {
        let mut group = own.clone();
        while let Some(more) = mounted.iter().find(|it| !it.is_disjoint(&group) && !it.is_subset(&group)) {
            group.extend(more.iter().cloned());
        }
        let others = Vec::from_iter(group.difference(own).map(String::as_str));
        if !others.is_empty() {
            service.spec["Labels"][BESIDE_LABEL] = others.join(",").into();
        }
    }
}

/// The named volumes that decide where a service runs.
fn volumes(service: &Service) -> BTreeSet<String> {
    let mode = &service.spec["Mode"];
    if mode["Global"].is_object() || mode["GlobalJob"].is_object() {
        return BTreeSet::new();
    }
    let mounts = items(&container(&service.spec)["Mounts"]).iter().filter(|mount| {
        let kind = text(&mount["VolumeOptions"]["DriverConfig"]["Options"]["type"]);
        mount["Type"] == "volume" && swarm_api::volumes::is_local_type(&kind)
    });
    mounts.map(|mount| text(&mount["Source"])).filter(|name| !name.is_empty()).collect()
}

//! What a container needs of a machine.

use std::collections::BTreeSet;

use engine_node_api::encryption::is_encrypted;
use swarm_api::{DiscreteResource, Platform, Plugin, Protocol, TaskSpec, settings};

use super::{Constraint, Reservation};
use crate::{State, TaskRecord, encryption};

/// A container's requirements. The default request fits on any available machine.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The group whose containers are spread over the machines, such as a service's id.
    pub group: String,
    /// The maximum number of the group's containers on one machine, or 0 for no limit.
    pub max_per_machine: u64,
    pub reservation: Reservation,
    pub generic_resources: Vec<DiscreteResource>,
    pub constraints: Vec<Constraint>,
    /// Labels to spread over, outermost first: `node.labels.zone`.
    pub spread: Vec<String>,
    /// The acceptable platforms. An empty list accepts all.
    pub platforms: Vec<Platform>,
    pub plugins: Vec<Plugin>,
    pub host_ports: Vec<(Protocol, u32)>,
    /// The machines to rank last.
    pub avoid: BTreeSet<String>,
}

impl Request {
    pub(crate) fn of(state: &State, task: &TaskRecord) -> Self {
        let mut networks =
            task.networks.iter().filter_map(|attachment| state.networks.get(&attachment.target));
        let mut plugins = drivers(&task.spec);
        plugins.extend(networks.any(|network| is_encrypted(network.vni)).then(encryption::plugin));
        let has_settings = task.spec.container_spec.iter().any(|it| it.sysctls.contains_key(settings::KEY));
        plugins.extend(has_settings.then(settings::plugin));
        let placement = task.spec.placement.clone().unwrap_or_default();
        let reservations = task.spec.resources.iter().flat_map(|resources| &resources.reservations);
        let generic = reservations.flat_map(|reservations| &reservations.generic_resources);
        Self {
            group: task.service_id.clone(),
            max_per_machine: placement.max_replicas,
            reservation: Reservation::of(&task.spec),
            generic_resources: generic
                .filter_map(|resource| resource.discrete_resource_spec.clone())
                .collect(),
            constraints: Constraint::all_of(&task.spec),
            spread: placement
                .preferences
                .into_iter()
                .filter_map(|preference| Some(preference.spread?.spread_descriptor))
                .collect(),
            platforms: placement.platforms,
            plugins,
            host_ports: fixed_ports(task).collect(),
            avoid: BTreeSet::new(),
        }
    }
}

/// The host ports whose number the user chose.
pub(super) fn fixed_ports(task: &TaskRecord) -> impl Iterator<Item = (Protocol, u32)> {
    task.host_ports.iter().map(|port| (port.protocol, port.published_port)).filter(|(_, number)| *number != 0)
}

/// Returns the volume and log drivers that a task needs, omitting the drivers that every engine has.
pub(crate) fn drivers(spec: &TaskSpec) -> Vec<Plugin> {
    let mounts = spec.container_spec.iter().flat_map(|container| &container.mounts);
    let volumes =
        mounts.filter_map(|mount| Some(("Volume", mount.volume_options.as_ref()?.driver_config.as_ref()?)));
    volumes
        .chain(spec.log_driver.iter().map(|driver| ("Log", driver)))
        .filter(|(_, driver)| !["", "local", "none", "json-file"].contains(&driver.name.as_str()))
        .map(|(kind, driver)| Plugin { kind: kind.to_owned(), name: driver.name.clone() })
        .collect()
}

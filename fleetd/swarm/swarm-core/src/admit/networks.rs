//! Creating and removing swarm networks: subnets, gateways and VXLAN ids.

use std::net::Ipv4Addr;

use engine_node_api::encryption::{MARK, OPTION};
use ipnet::Ipv4Net;
use swarm_api::mesh::Network;
use swarm_api::{ApiError, IN_USE_BY_TASK, IpamConfig, NetworkSpec, Swarm, Timestamp};

use super::{Result, check_dns_name, require};
use crate::addresses::{is_overlay, subnets};
use crate::{Change, State, encryption, networks_of};

const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";
const FIRST_VNI: u32 = 4096;
const LAST_VNI: u32 = (1 << 24) - 1;

/// Returns the networks of a new swarm: `ingress`, and the predefined networks that represent each engine's `host` and
/// `bridge`.
pub fn initial(cluster: &Swarm, new_id: &mut dyn FnMut() -> String, now: Timestamp) -> Result<Vec<Change>> {
    initial_with(cluster, false, new_id, now)
}

/// Returns the networks of a new swarm. If `ingress` is encrypted, later overlays are encrypted by default.
pub fn initial_with(
    cluster: &Swarm,
    encrypted: bool,
    new_id: &mut dyn FnMut() -> String,
    now: Timestamp,
) -> Result<Vec<Change>> {
    let state = State { cluster: Some(cluster.clone()), ..State::default() };
    let mut ingress = NetworkSpec { name: "ingress".to_owned(), ingress: true, ..NetworkSpec::default() };
    ingress.options.extend(encrypted.then(|| (OPTION.to_owned(), String::new())));
    let mut changes = create(&state, new_id(), ingress, now)?;
    for name in ["host", "bridge"] {
        let spec = NetworkSpec {
            name: name.to_owned(),
            driver: name.to_owned(),
            scope: "swarm".to_owned(),
            ..NetworkSpec::default()
        };
        let network = Network { id: new_id(), created_at: now, spec, predefined: true, ..Network::default() };
        changes.push(Change::Network(network.id.clone(), Some(network)));
    }
    Ok(changes)
}

/// Checks a new network, and returns the changes that create it.
pub fn create(state: &State, id: String, mut spec: NetworkSpec, now: Timestamp) -> Result<Vec<Change>> {
    "swarm".clone_into(&mut spec.scope);
    for (field, default) in [(&mut spec.driver, "overlay"), (&mut spec.ipam.driver, "default")] {
        if field.is_empty() {
            default.clone_into(field);
        }
    }
    spec.ipam.options.take_if(|options| options.is_empty());
    check_name(state, &spec)?;
    check_support(&spec)?;
    let mut network = Network { id: id.clone(), created_at: now, spec, ..Network::default() };
    let mut changes = Vec::new();
    if is_overlay(&network) {
        allocate_subnets(state, &mut network.spec.ipam.config)?;
        let requested = network.spec.options.get(VNI_OPTION);
        network.vni = vni(state, requested)?;
        changes.extend(requested.is_none().then_some(Change::LastVni(Some(network.vni))));
        network.spec.options.insert(VNI_OPTION.to_owned(), network.vni.to_string());
        if encryption::decide(state, &mut network.spec)? {
            network.vni |= MARK;
        }
        let port = state.cluster.as_ref().and_then(|cluster| u16::try_from(cluster.data_path_port).ok());
        network.data_path_port = port.filter(|port| *port != 0).unwrap_or(4789);
    }
    changes.push(Change::Network(id, Some(network)));
    Ok(changes)
}

/// Checks that a network is unused. Tasks of removed services do not count, because `docker stack rm` removes the
/// networks right after the services.
pub fn check_unused(state: &State, network: &Network) -> Result<()> {
    let id = &network.id;
    if network.predefined {
        return Err(ApiError::new(
            403,
            format!("{} is a pre-defined network and cannot be removed", network.spec.name),
        ));
    }
    for service in state.services.values() {
        if networks_of(&service.spec).iter().any(|attachment| attachment.target == *id) {
            return Err(ApiError::precondition(format!("network {id} is in use by service {}", service.id)));
        }
        if service.endpoint.virtual_ips.iter().any(|vip| vip.network_id == *id) {
            return Err(ApiError::precondition(format!(
                "ingress network cannot be removed because service {} depends on it",
                service.id
            )));
        }
    }
    let tasks =
        state.tasks.values().filter(|task| task.is_live() && state.services.contains_key(&task.service_id));
    let tasks = tasks.filter(|task| task.addresses.contains_key(id)).map(|task| &task.id);
    let attached = state.attach_requests.iter().filter(|((machine, _), request)| {
        network.spec.attachable && request.network_id == *id && !state.is_down(machine)
    });
    match tasks.chain(attached.map(|(_, request)| &request.container_id)).next() {
        Some(user) => Err(ApiError::precondition(format!("network {id} is {IN_USE_BY_TASK} {user}"))),
        None => Ok(()),
    }
}

fn check_name(state: &State, spec: &NetworkSpec) -> Result<()> {
    let name = &spec.name;
    if ["host", "bridge", "none", "default"].contains(&name.as_str()) {
        return Err(ApiError::new(403, format!("{name} is a pre-defined network and cannot be created")));
    }
    check_dns_name(name)?;
    if state.networks.values().any(|other| other.spec.name.eq_ignore_ascii_case(name)) {
        return Err(ApiError::new(409, format!("network with name {name} already exists")));
    }
    match state.ingress() {
        Some(ingress) if spec.ingress => {
            Err(ApiError::exists(format!("ingress network ({}) is already present", ingress.id)))
        }
        _ => Ok(()),
    }
}

fn check_support(spec: &NetworkSpec) -> Result<()> {
    let is_overlay = spec.driver == "overlay";
    require(
        !["macvlan", "ipvlan"].contains(&spec.driver.as_str()),
        format_args!("no node has the network driver {:?}: use overlay or bridge", spec.driver),
    )?;
    require(is_overlay || spec.driver == "bridge", format_args!("plugin {:?} not found", spec.driver))?;
    require(spec.ipam.driver == "default", format_args!("plugin {:?} not found", spec.ipam.driver))?;
    require(!(spec.ingress && spec.attachable), "ingress network cannot be attachable")?;
    let unsupported = [
        (spec.ingress && !is_overlay, "only overlay driver is currently supported for ingress network"),
        (is_overlay && spec.enable_ipv6, "overlay networks carry IPv4 only: leave out --ipv6"),
        (
            spec.config_only || !spec.config_from.network.is_empty(),
            "--config-from and --config-only are not supported: give the options to the network itself",
        ),
    ];
    unsupported
        .into_iter()
        .find(|(applies, _)| *applies)
        .map_or(Ok(()), |(_, message)| Err(ApiError::unsupported(message)))
}

fn vni(state: &State, requested: Option<&String>) -> Result<u32> {
    let is_free = |vni: &u32| state.networks.values().all(|network| (network.vni & !MARK) != *vni);
    let Some(text) = requested else {
        let next = state.last_vni.map_or(FIRST_VNI, |last| last + 1);
        return (next..=LAST_VNI)
            .chain(FIRST_VNI..next)
            .find(is_free)
            .ok_or_else(|| ApiError::precondition("all VXLAN ids are in use"));
    };
    let vni = text.split(',').next().and_then(|first| first.parse().ok());
    vni.filter(|vni| (1..=LAST_VNI).contains(vni) && is_free(vni))
        .ok_or_else(|| ApiError::invalid(format!("VXLAN id {text:?} is invalid or in use")))
}

fn allocate_subnets(state: &State, configs: &mut Vec<IpamConfig>) -> Result<()> {
    let mut used: Vec<_> = state.networks.values().flat_map(subnets).collect();
    if configs.is_empty() {
        configs.push(IpamConfig::default());
    }
    for config in configs {
        let subnet = match config.subnet.as_str() {
            "" => free_subnet(state, &used)?,
            text => {
                let subnet = text.parse::<Ipv4Net>().ok().filter(|subnet| subnet.prefix_len() <= 30);
                subnet
                    .ok_or_else(|| ApiError::invalid(format!("ipam configuration: invalid subnet {text}")))?
                    .trunc()
            }
        };
        require(
            !overlaps(&used, subnet),
            format_args!("Pool overlaps with other one on this address space: {subnet}"),
        )?;
        complete_subnet(config, subnet)?;
        used.push(subnet);
    }
    Ok(())
}

fn complete_subnet(config: &mut IpamConfig, subnet: Ipv4Net) -> Result<()> {
    config.subnet = subnet.to_string();
    if config.gateway.is_empty() {
        config.gateway = Ipv4Addr::from(subnet.network().to_bits() + 1).to_string();
    }
    let range = &config.ip_range;
    let gateway = &config.gateway;
    let has_range = range.is_empty() || range.parse::<Ipv4Net>().is_ok_and(|range| subnet.contains(&range));
    require(has_range, format_args!("ipam configuration: subnet {subnet} does not contain range {range}"))?;
    let has_gateway = gateway.parse::<Ipv4Addr>().is_ok_and(|gateway| subnet.contains(&gateway));
    require(
        has_gateway,
        format_args!("ipam configuration: subnet {subnet} does not contain gateway {gateway}"),
    )
}

/// Returns the pool's first free subnet. A subnet is skipped if it contains a node's address, because containers in
/// that subnet could not reach the node.
fn free_subnet(state: &State, used: &[Ipv4Net]) -> Result<Ipv4Net> {
    let cluster = state.cluster.clone().unwrap_or_default();
    let pools = cluster
        .default_addr_pool
        .filter(|pools| !pools.is_empty())
        .unwrap_or_else(|| vec!["10.0.0.0/8".to_owned()]);
    let size = u8::try_from(cluster.subnet_size).ok().filter(|size| (1..=30).contains(size)).unwrap_or(24);
    let nodes = state.presences.values().filter_map(|presence| presence.addr.parse::<Ipv4Addr>().ok());
    let nodes: Vec<_> = nodes.map(Ipv4Net::from).collect();
    let mut subnets =
        pools.iter().filter_map(|pool| pool.parse::<Ipv4Net>().ok()?.subnets(size).ok()).flatten();
    subnets.find(|subnet| !overlaps(used, *subnet) && !overlaps(&nodes, *subnet)).ok_or_else(|| {
        ApiError::precondition(
            "the swarm's address pool has no free subnet: remove a network or pass --subnet",
        )
    })
}

fn overlaps(used: &[Ipv4Net], subnet: Ipv4Net) -> bool {
    used.iter().any(|other| other.contains(&subnet) || subnet.contains(other))
}

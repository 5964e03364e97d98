//! Translates an assignment into the body of `POST /containers/create`. This module does no I/O.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use engine_api::container::NetworkingConfig;
use engine_api::host_config::{HostConfig, LogConfig, PortBinding, PortMap};
use engine_api::network::{EndpointIpam, EndpointSettings};
use serde::Serialize;
use swarm_api::agent::{Assignment, Interface};
use swarm_api::{Healthcheck, Labels, Privileges, SECOND};

use crate::engine::{Result, convert, invalid};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateRequest<'a> {
    image: &'a str,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: &'a [String],
    labels: &'a Labels,
    hostname: &'a str,
    working_dir: &'a str,
    user: &'a str,
    tty: bool,
    open_stdin: bool,
    stop_signal: &'a str,
    stop_timeout: Option<u64>,
    healthcheck: Option<&'a Healthcheck>,
    exposed_ports: BTreeMap<String, Labels>,
    host_config: HostConfig,
    networking_config: NetworkingConfig,
}

/// Builds the request that creates a task's container. `networks` are the names of the assignment's networks, in order.
pub(super) fn request<'a>(assignment: &'a Assignment, networks: &[String]) -> Result<CreateRequest<'a>> {
    let spec = &assignment.container;
    let endpoints_config = networks.iter().cloned().zip(assignment.networks.iter().map(endpoint)).collect();
    let network_mode = networks.first().map_or("default", String::as_str).to_owned();
    Ok(CreateRequest {
        image: &spec.image,
        entrypoint: unless_empty(&spec.command),
        cmd: unless_empty(&spec.args),
        env: &spec.env,
        labels: &spec.labels,
        hostname: &spec.hostname,
        working_dir: &spec.dir,
        user: &spec.user,
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        stop_signal: &spec.stop_signal,
        stop_timeout: spec
            .stop_grace_period
            .map(|nanos| nanos.unsigned_abs().div_ceil(SECOND.unsigned_abs())),
        healthcheck: spec.healthcheck.as_ref(),
        exposed_ports: port_bindings(assignment).into_keys().map(|port| (port, Labels::new())).collect(),
        host_config: HostConfig { network_mode, ..host_config(assignment)? },
        networking_config: NetworkingConfig { endpoints_config },
    })
}

fn host_config(assignment: &Assignment) -> Result<HostConfig> {
    let spec = &assignment.container;
    let resources = &assignment.resources;
    let limits = resources.limits.clone().unwrap_or_default();
    let dns = spec.dns_config.clone().unwrap_or_default();
    let log = assignment.log_driver.clone().unwrap_or_default();
    let with_swap = |swap: i64| if swap < 0 { -1 } else { limits.memory_bytes.saturating_add(swap) };
    Ok(HostConfig {
        mounts: convert(&unless_empty(&spec.mounts))?,
        ulimits: convert(&unless_empty(&spec.ulimits))?,
        port_bindings: Some(port_bindings(assignment)),
        log_config: LogConfig { kind: log.name, config: log.options },
        cap_add: unless_empty(&spec.capability_add),
        cap_drop: unless_empty(&spec.capability_drop),
        security_opt: spec.privileges.as_ref().map(security_options).transpose()?.flatten(),
        group_add: unless_empty(&spec.groups),
        dns: unless_empty(&dns.nameservers),
        dns_search: unless_empty(&dns.search),
        dns_options: unless_empty(&dns.options),
        extra_hosts: unless_empty(&spec.hosts.iter().flat_map(|line| extra_hosts(line)).collect()),
        sysctls: unless_empty(&spec.sysctls),
        readonly_rootfs: spec.read_only,
        init: spec.init,
        isolation: spec.isolation.clone(),
        oom_score_adj: spec.oom_score_adj.try_into().map_err(|_| invalid("OomScoreAdj is out of range"))?,
        nano_cpus: limits.nano_cpus,
        memory: limits.memory_bytes,
        memory_swap: resources.swap_bytes.map_or(0, with_swap),
        memory_swappiness: resources.memory_swappiness,
        pids_limit: unless_empty(&limits.pids),
        ..HostConfig::default()
    })
}

fn unless_empty<T: Clone + Default + PartialEq>(value: &T) -> Option<T> {
    (*value != T::default()).then(|| value.clone())
}

/// Returns the endpoint settings of an interface. They include no aliases, because in an overlay network an alias names
/// the service rather than this container.
fn endpoint(interface: &Interface) -> EndpointSettings {
    let fixed = |address: std::net::Ipv4Addr| EndpointIpam {
        ipv4_address: address.to_string(),
        ..EndpointIpam::default()
    };
    EndpointSettings {
        ipam_config: interface.address.map(fixed),
        driver_opts: unless_empty(&interface.driver_options),
        ..EndpointSettings::default()
    }
}

fn port_bindings(assignment: &Assignment) -> PortMap {
    let mut bindings = PortMap::new();
    for port in &assignment.host_ports {
        let binding = PortBinding { host_ip: String::new(), host_port: port.published_port.to_string() };
        bindings.entry(format!("{}/{}", port.target_port, port.protocol)).or_default().push(binding);
    }
    bindings
}

/// Converts a line `IP NAME...` to entries `NAME:IP`.
fn extra_hosts(line: &str) -> impl Iterator<Item = String> {
    let mut words = line.split_whitespace();
    let address = words.next().unwrap_or_default();
    words.map(move |name| format!("{name}:{address}"))
}

fn security_options(privileges: &Privileges) -> Result<Option<Vec<String>>> {
    let mut options = Vec::new();
    match &privileges.seccomp {
        Some(seccomp) if seccomp.mode == "unconfined" => options.push("seccomp=unconfined".into()),
        Some(seccomp) if seccomp.mode == "custom" => {
            let profile = BASE64_STANDARD.decode(&seccomp.profile);
            let profile = profile.map_err(|error| invalid(format!("invalid seccomp profile: {error}")))?;
            options.push(format!("seccomp={}", String::from_utf8_lossy(&profile)));
        }
        _ => {}
    }
    if privileges.app_armor.as_ref().is_some_and(|profile| profile.mode == "disabled") {
        options.push("apparmor=unconfined".into());
    }
    if privileges.no_new_privileges {
        options.push("no-new-privileges=true".into());
    }
    Ok(unless_empty(&options))
}

//! Translates an assignment into the body of `POST /containers/create`. This module does no I/O.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use engine_api::container::NetworkingConfig;
use engine_api::host_config::{HostConfig, LogConfig, PortBinding, PortMap};
use engine_api::network::{EndpointIpam, EndpointSettings};
use serde::Serialize;
use serde_json::{Value, json};
use swarm_api::agent::{Assignment, Interface};
use swarm_api::settings::{self, CONTENT, ContainerSettings, OWN_NAMES_LABEL};
use swarm_api::{Healthcheck, Labels, Privileges, SECOND};

use crate::engine::{Result, convert, invalid};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateRequest<'a> {
    pub(super) image: &'a str,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: &'a [String],
    labels: &'a Labels,
    hostname: &'a str,
    domainname: String,
    working_dir: &'a str,
    user: &'a str,
    tty: bool,
    open_stdin: bool,
    stop_signal: &'a str,
    stop_timeout: Option<u64>,
    healthcheck: Option<&'a Healthcheck>,
    exposed_ports: BTreeMap<String, Labels>,
    host_config: Value,
    networking_config: NetworkingConfig,
}

/// Builds the request that creates a task's container. `networks` are the names of the assignment's networks, in order.
pub(super) fn request<'a>(
    assignment: &'a Assignment,
    settings: &ContainerSettings,
    networks: &[String],
) -> Result<CreateRequest<'a>> {
    let spec = &assignment.container;
    let endpoints_config = networks.iter().cloned().zip(assignment.networks.iter().map(endpoint)).collect();
    let mut host = host_config(assignment, settings)?;
    if host.network_mode.is_empty() {
        networks.first().map_or("default", String::as_str).clone_into(&mut host.network_mode);
    }
    Ok(CreateRequest {
        image: &spec.image,
        entrypoint: unless_empty(&spec.command),
        cmd: unless_empty(&spec.args),
        env: &spec.env,
        labels: &spec.labels,
        hostname: &spec.hostname,
        domainname: settings.domainname.clone(),
        working_dir: &spec.dir,
        user: &spec.user,
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        stop_signal: &spec.stop_signal,
        stop_timeout: spec
            .stop_grace_period
            .map(|nanos| nanos.unsigned_abs().div_ceil(SECOND.unsigned_abs())),
        healthcheck: spec.healthcheck.as_ref(),
        exposed_ports: port_bindings(assignment, settings)
            .into_keys()
            .map(|port| (port, Labels::new()))
            .collect(),
        host_config: with_files(&host, settings)?,
        networking_config: NetworkingConfig { endpoints_config },
    })
}

fn host_config(assignment: &Assignment, settings: &ContainerSettings) -> Result<HostConfig> {
    let spec = &assignment.container;
    let resources = &assignment.resources;
    let limits = resources.limits.clone().unwrap_or_default();
    let dns = spec.dns_config.clone().unwrap_or_default();
    let log = assignment.log_driver.clone().unwrap_or_default();
    let with_swap = |swap: i64| if swap < 0 { -1 } else { limits.memory_bytes.saturating_add(swap) };
    let mut security_opt = spec.privileges.as_ref().map(security_options).transpose()?.unwrap_or_default();
    security_opt.extend(settings.security_opt.iter().cloned());
    let hosts = spec.hosts.iter().flat_map(|line| extra_hosts(line));
    let mut sysctls = spec.sysctls.clone();
    sysctls.remove(settings::KEY);
    Ok(HostConfig {
        mounts: convert(&unless_empty(&spec.mounts))?,
        ulimits: convert(&unless_empty(&spec.ulimits))?,
        port_bindings: Some(port_bindings(assignment, settings)),
        log_config: LogConfig { kind: log.name, config: log.options },
        cap_add: unless_empty(&spec.capability_add),
        cap_drop: unless_empty(&spec.capability_drop),
        security_opt: unless_empty(&security_opt),
        group_add: unless_empty(&spec.groups),
        dns: unless_empty(&dns.nameservers),
        dns_search: unless_empty(&dns.search),
        dns_options: unless_empty(&dns.options),
        extra_hosts: unless_empty(&hosts.chain(own_names(assignment)).collect()),
        sysctls: unless_empty(&sysctls),
        readonly_rootfs: spec.read_only,
        init: spec.init,
        isolation: spec.isolation.clone(),
        oom_score_adj: spec.oom_score_adj.try_into().map_err(|_| invalid("OomScoreAdj is out of range"))?,
        nano_cpus: limits.nano_cpus,
        memory: limits.memory_bytes,
        memory_swap: resources.swap_bytes.map_or(0, with_swap),
        memory_swappiness: resources.memory_swappiness,
        pids_limit: unless_empty(&limits.pids),
        ..from_settings(settings)
    })
}

/// Returns the fields that only the settings determine.
fn from_settings(settings: &ContainerSettings) -> HostConfig {
    HostConfig {
        shm_size: settings.shm_size,
        tmpfs: unless_empty(&settings.tmpfs),
        privileged: settings.privileged,
        devices: unless_empty(&settings.devices),
        device_cgroup_rules: unless_empty(&settings.device_cgroup_rules),
        network_mode: settings.network_mode.clone(),
        pid_mode: settings.pid_mode.clone(),
        ipc_mode: settings.ipc_mode.clone(),
        uts_mode: settings.uts_mode.clone(),
        userns_mode: settings.userns_mode.clone(),
        cgroupns_mode: settings.cgroupns_mode.clone(),
        cgroup_parent: settings.cgroup_parent.clone(),
        cpu_shares: settings.cpu_shares,
        cpu_period: settings.cpu_period,
        cpu_quota: settings.cpu_quota,
        cpuset_cpus: settings.cpuset_cpus.clone(),
        blkio_weight: settings.blkio_weight,
        memory_reservation: settings.memory_reservation,
        oom_kill_disable: unless_empty(&settings.oom_kill_disable),
        ..HostConfig::default()
    }
}

/// Adds the image mounts of the settings. This happens in JSON, because the type of a mount lacks `ImageOptions`.
fn with_files(host: &HostConfig, settings: &ContainerSettings) -> Result<Value> {
    let mut json: Value = convert(host)?;
    if !settings.files.is_empty() {
        let mut mounts: Vec<Value> = convert(&host.mounts.as_deref().unwrap_or_default())?;
        for (target, image) in &settings.files {
            let options = json!({ "Subpath": CONTENT });
            mounts
                .push(json!({ "Type": "image", "Source": image, "Target": target, "ImageOptions": options }));
        }
        json["Mounts"] = mounts.into();
    }
    Ok(json)
}

/// Returns entries `NAME:IP` that lead from the task's aliases to the task itself, if its label asks for them. Otherwise
/// an alias leads to the virtual IP, on which a program cannot listen, and which does not answer a task's first health
/// check. Each name gets one address, in the first network that has the name.
fn own_names(assignment: &Assignment) -> Vec<String> {
    if assignment.container.labels.get(OWN_NAMES_LABEL).is_none_or(|value| value != "true") {
        return Vec::new();
    }
    let mut addresses = BTreeMap::new();
    for interface in &assignment.networks {
        let Some(address) = interface.address else { continue };
        for alias in &interface.aliases {
            addresses.entry(alias.as_str()).or_insert(address);
        }
    }
    for name in assignment.container.hosts.iter().flat_map(|line| line.split_whitespace().skip(1)) {
        addresses.remove(name);
    }
    addresses.iter().map(|(name, address)| format!("{name}:{address}")).collect()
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

fn port_bindings(assignment: &Assignment, settings: &ContainerSettings) -> PortMap {
    let mut bindings = PortMap::new();
    for port in &assignment.host_ports {
        let bind = |host_ip| PortBinding { host_ip, host_port: port.published_port.to_string() };
        let entry = bindings.entry(format!("{}/{}", port.target_port, port.protocol)).or_default();
        match settings.port_addresses.get(&settings::port_key(port)) {
            Some(addresses) => entry.extend(addresses.iter().map(|address| bind(address.to_string()))),
            None => entry.push(bind(String::new())),
        }
    }
    bindings
}

/// Converts a line `IP NAME...` to entries `NAME:IP`.
fn extra_hosts(line: &str) -> impl Iterator<Item = String> {
    let mut words = line.split_whitespace();
    let address = words.next().unwrap_or_default();
    words.map(move |name| format!("{name}:{address}"))
}

fn security_options(privileges: &Privileges) -> Result<Vec<String>> {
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
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created(mut assignment: Value, settings: &Value) -> Value {
        assignment["container"]["Sysctls"] = json!({ settings::KEY: settings.to_string() });
        let assignment: Assignment = serde_json::from_value(assignment).unwrap();
        let settings = ContainerSettings::of(&assignment.container).unwrap();
        convert(&request(&assignment, &settings, &[]).unwrap()).unwrap()
    }

    #[test]
    fn settings_reach_the_host_config_under_their_own_names() {
        let settings = json!({
            "ShmSize": 1, "Tmpfs": { "/run": "uid=5" }, "Privileged": true, "DeviceCgroupRules": ["c 1:3 r"],
            "Devices": [{ "PathOnHost": "/dev/a", "PathInContainer": "/dev/b", "CgroupPermissions": "r" }],
            "SecurityOpt": ["label=disable"], "NetworkMode": "none", "PidMode": "host", "IpcMode": "none",
            "UTSMode": "host", "UsernsMode": "host", "CgroupnsMode": "private", "CgroupParent": "p", "CpuShares": 2,
            "CpuPeriod": 3, "CpuQuota": 4, "CpusetCpus": "0", "BlkioWeight": 5, "MemoryReservation": 6,
            "OomKillDisable": true,
        });
        let host = &created(json!({}), &settings)["HostConfig"];
        for (name, value) in settings.as_object().unwrap() {
            assert_eq!(host[name], *value, "{name}");
        }
        assert_eq!(host["Sysctls"], Value::Null);
    }

    #[test]
    fn only_the_named_port_is_private() {
        let port = |number| json!({ "PublishedPort": number, "TargetPort": 80, "Protocol": "tcp" });
        let settings = json!({ "PortAddresses": { "81:80/tcp": ["127.0.0.1"] } });
        let body = created(json!({ "host_ports": [port(81), port(82)] }), &settings);
        let expected =
            json!([{ "HostIp": "127.0.0.1", "HostPort": "81" }, { "HostIp": "", "HostPort": "82" }]);
        assert_eq!(body["HostConfig"]["PortBindings"]["80/tcp"], expected);
    }

    #[test]
    fn a_task_gets_its_own_names_only_on_request_and_after_its_extra_hosts() {
        let hosts = |labels: Value| {
            let assignment = json!({
                "container": { "Labels": labels, "Hosts": ["192.0.2.1 api"] },
                "networks": [
                    { "address": "10.0.1.5", "aliases": ["web", "api"] },
                    { "address": "10.0.2.5", "aliases": ["web", "www"] },
                ],
            });
            created(assignment, &json!({}))["HostConfig"]["ExtraHosts"].clone()
        };
        assert_eq!(hosts(json!({})), json!(["api:192.0.2.1"]));
        assert_eq!(
            hosts(json!({ OWN_NAMES_LABEL: "true" })),
            json!(["api:192.0.2.1", "web:10.0.1.5", "www:10.0.2.5"])
        );
    }
}

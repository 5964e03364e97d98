//! `GET /info`: the engine's settings and the host's capabilities.

use engine_api::ApiVersion;
use engine_daemon::Daemon;
use engine_host::host;
use engine_options::{Config, GenericResource, Host};
use serde_json::{Value, json};

use crate::version;

pub(super) fn info(d: &Daemon, version: ApiVersion) -> Value {
    let config = d.config();
    let live = d.live();
    let os = host::os_release();
    let cgroup2 = host::is_pure_cgroup2();
    let has = |controller: &str| host::has_controller(controller);
    let mut warnings = warnings(config, cgroup2);
    warnings.extend(d.network_warnings());
    let counts = count_containers(d);
    let mut body = json!({
        "ID": d.id(),
        "Containers": counts[0],
        "ContainersRunning": counts[1],
        "ContainersPaused": counts[2],
        "ContainersStopped": counts[3],
        "Images": d.image_store().images().len(),
        "Driver": "overlay2",
        "DriverStatus": [
            ["Backing Filesystem", host::filesystem_name(&config.data_root)],
            ["Supports d_type", "true"],
            ["Using metacopy", "false"],
            ["Native Overlay Diff", "true"],
            ["userxattr", "false"],
        ],
        "Plugins": {
            "Volume": ["local"],
            "Network": ["bridge", "host", "null"],
            "Authorization": null,
            "Log": ["journald", "json-file", "local", "syslog"],
        },
    });
    let host = json!({
        "MemoryLimit": has("memory"),
        "SwapLimit": has("memory") && host::has_swap_limit(),
        "CpuCfsPeriod": has("cpu"),
        "CpuCfsQuota": has("cpu"),
        "CPUShares": has("cpu"),
        "CPUSet": has("cpuset"),
        "PidsLimit": has("pids"),
        "IPv4Forwarding": host::sysctl_on("net/ipv4/ip_forward"),
        "BridgeNfIptables": host::sysctl_on("net/bridge/bridge-nf-call-iptables"),
        "BridgeNfIp6tables": host::sysctl_on("net/bridge/bridge-nf-call-ip6tables"),
        "Debug": live.debug,
        "NFd": host::open_files(),
        "OomKillDisable": !cgroup2 && has("memory"),
        "NGoroutines": host::threads(),
        "SystemTime": host::now_rfc3339(),
        "LoggingDriver": config.log_driver,
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": if cgroup2 { "2" } else { "1" },
        "NEventsListener": d.counters().subscribers,
        "KernelVersion": host::kernel_version(),
        "OperatingSystem": os.pretty,
        "OSVersion": os.version,
        "OSType": "linux",
        "Architecture": std::env::consts::ARCH,
    });
    let engine = json!({
        "IndexServerAddress": "https://index.docker.io/v1/",
        "RegistryConfig": registry_config(d),
        "NCPU": host::cpus(),
        "MemTotal": host::memory_total(),
        "GenericResources": generic_resources(&config.generic_resources),
        "DockerRootDir": config.data_root,
        "HttpProxy": masked(&config.proxies.http),
        "HttpsProxy": masked(&config.proxies.https),
        "NoProxy": config.proxies.except,
        "Name": host::name(),
        "Labels": live.labels,
        "ExperimentalBuild": config.experimental,
        "ServerVersion": version::ENGINE,
        "Runtimes": { "runc": { "path": "engine-shim" } },
        "DefaultRuntime": "runc",
        "Swarm": {
            "NodeID": "", "NodeAddr": "", "LocalNodeState": "inactive",
            "ControlAvailable": false, "Error": "", "RemoteManagers": null,
        },
        "LiveRestoreEnabled": live.live_restore,
        "Isolation": "",
        "InitBinary": "engine-shim",
        "ContainerdCommit": { "ID": "", "Expected": "" },
        "RuncCommit": { "ID": "", "Expected": "" },
        "InitCommit": { "ID": "", "Expected": "" },
        "SecurityOptions": security_options(config, cgroup2),
        "CDISpecDirs": [],
        "Warnings": warnings,
    });
    for part in [host, engine] {
        merge(&mut body, part);
    }
    if version >= ApiVersion::v1(49) {
        body["FirewallBackend"] = json!({ "Driver": if config.firewall { "nftables" } else { "none" } });
    }
    if version >= ApiVersion::v1(50) {
        body["DiscoveredDevices"] = Value::Null;
    }
    body
}

/// Counts the containers: total, running, paused and stopped.
pub(super) fn count_containers(d: &Daemon) -> [usize; 4] {
    let mut counts = [0; 4];
    for container in d.containers() {
        let record = container.view();
        counts[0] += 1;
        match (record.state.is_running(), record.state.is_paused()) {
            (true, true) => counts[2] += 1,
            (true, false) => counts[1] += 1,
            (false, _) => counts[3] += 1,
        }
    }
    counts
}

fn registry_config(d: &Daemon) -> Value {
    let live = d.live();
    let (cidrs, hosts): (Vec<&String>, Vec<&String>) =
        live.insecure_registries.iter().partition(|r| r.contains('/'));
    let mut all_cidrs: Vec<&str> = cidrs.into_iter().map(String::as_str).collect();
    for loopback in ["::1/128", "127.0.0.0/8"] {
        if !all_cidrs.contains(&loopback) {
            all_cidrs.push(loopback);
        }
    }
    let all_mirrors = || live.mirrors.iter().map(|text| engine_image::registry::split_mirror(text));
    let mirrors_of = |name: &str| -> Vec<String> {
        all_mirrors().filter(|(registry, _)| *registry == name).map(|(_, url)| with_slash(url)).collect()
    };
    let mirrors = mirrors_of("docker.io");
    let mut index = serde_json::Map::new();
    let hub = json!({ "Name": "docker.io", "Mirrors": mirrors, "Secure": true, "Official": true });
    index.insert("docker.io".into(), hub);
    for host in hosts {
        let entry = json!({ "Name": host, "Mirrors": mirrors_of(host), "Secure": false, "Official": false });
        index.insert(host.clone(), entry);
    }
    for (host, _) in all_mirrors() {
        let entry =
            || json!({ "Name": host, "Mirrors": mirrors_of(host), "Secure": true, "Official": false });
        index.entry(host).or_insert_with(entry);
    }
    json!({
        "AllowNondistributableArtifactsCIDRs": [],
        "AllowNondistributableArtifactsHostnames": [],
        "InsecureRegistryCIDRs": all_cidrs,
        "IndexConfigs": index,
        "Mirrors": mirrors,
    })
}

pub(super) fn merge(body: &mut Value, more: Value) {
    if let (Value::Object(body), Value::Object(more)) = (body, more) {
        body.extend(more);
    }
}

fn with_slash(mirror: &str) -> String {
    if mirror.ends_with('/') { mirror.to_owned() } else { format!("{mirror}/") }
}

/// Formats the generic resources, which the swarm agent reads from `GET /info`.
fn generic_resources(resources: &[GenericResource]) -> Option<Vec<Value>> {
    let to_json = |resource: &GenericResource| match resource {
        GenericResource::Discrete { kind, count } => {
            json!({ "DiscreteResourceSpec": { "Kind": kind, "Value": count } })
        }
        GenericResource::Named { kind, name } => {
            json!({ "NamedResourceSpec": { "Kind": kind, "Value": name } })
        }
    };
    (!resources.is_empty()).then(|| resources.iter().map(to_json).collect())
}

/// A proxy's address without the password in it.
fn masked(proxy: &str) -> String {
    match proxy.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?))) {
        Some((scheme, (_, host))) => format!("{scheme}://xxxxx:xxxxx@{host}"),
        None => proxy.to_owned(),
    }
}

fn security_options(config: &Config, cgroup2: bool) -> Vec<String> {
    let profile = if config.seccomp_unconfined { "unconfined" } else { "builtin" };
    let profile = config.seccomp_profile.as_ref().map_or(profile.into(), |path| path.to_string_lossy());
    let mut options = vec![format!("name=seccomp,profile={profile}")];
    if cgroup2 {
        options.push("name=cgroupns".into());
    }
    if config.no_new_privileges {
        options.push("name=no-new-privileges".into());
    }
    options
}

/// Returns a warning if the data root's disk is almost full. The client prints it at the end of its output.
fn full_disk(root: &std::path::Path) -> Option<String> {
    /// The free space below which the disk counts as full. On a small disk, the threshold is a twentieth of the disk.
    const LEAST_FREE: u64 = 16 << 20;
    let disk = rustix::fs::statvfs(root).ok()?;
    let [free, total] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
    let lack = if disk.f_files > 0 && disk.f_favail == 0 {
        "no inodes".to_owned()
    } else {
        (free < LEAST_FREE.min(total / 20)).then(|| format!("{} MiB", free >> 20))?
    };
    Some(format!(
        "{}{} is full ({lack} left). \"docker system df -v\" shows what uses it, \"docker system prune\" frees space.",
        engine_node_api::DISK_FULL,
        root.display()
    ))
}

fn warnings(config: &Config, cgroup2: bool) -> Vec<String> {
    let mut warnings = Vec::from_iter(full_disk(&config.data_root));
    warnings.extend(filesystem_errors::damaged().iter().map(|found| {
        format!(
            "WARNING: The disk of {}. Unmount it and run e2fsck, or restart the machine.",
            found.describe()
        )
    }));
    if let Ok(note) = std::fs::read_to_string(filesystem_errors::REPAIR_FILE) {
        warnings.push(format!("WARNING: {}", note.trim_end()));
    }
    for host in &config.hosts {
        if let (Host::Tcp(address), None) = (host, &config.tls) {
            warnings.push(format!(
                "WARNING: API is accessible on http://{address} without encryption.\n         Access to the remote API is equivalent to root access on the host. Refer\n         to the 'Docker daemon attack surface' section in the documentation for\n         more information: https://docs.docker.com/go/attack-surface/"
            ));
        }
    }
    let has = |controller: &str| host::has_controller(controller);
    for (works, what) in [
        (has("memory"), "No memory limit support"),
        (has("memory") && host::has_swap_limit(), "No swap limit support"),
        (cgroup2 || has("memory"), "No oom kill disable support"),
        (has("cpu"), "No cpu cfs quota support"),
        (has("cpu"), "No cpu cfs period support"),
        (has("cpu"), "No cpu shares support"),
        (has("cpuset"), "No cpuset support"),
        (host::sysctl_on("net/ipv4/ip_forward"), "IPv4 forwarding is disabled"),
    ] {
        if !works {
            warnings.push(format!("WARNING: {what}"));
        }
    }
    warnings
}

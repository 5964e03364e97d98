//! Computes the sysctl settings of a container.

use std::collections::BTreeMap;
use std::path::Path;

use engine_api::host_config::HostConfig;
use engine_types::spec::{Namespace, Namespaces};
use engine_types::{Error, Result};

use crate::system::System;

pub(super) fn sysctls(
    host: &HostConfig,
    namespaces: &Namespaces,
    system: &dyn System,
) -> Result<BTreeMap<String, String>> {
    let requested = host.sysctls.clone().unwrap_or_default();
    let has_own_network = namespaces.net != Namespace::Host && host.network_of().is_none();
    namespaced_sysctls(&requested, namespaces, has_own_network, system).map_err(|reason| {
        Error::internal(format!(
            "failed to create shim task: OCI runtime create failed: runc create failed: {reason}: unknown"
        ))
    })
}

/// Returns the requested sysctls with the engine's defaults. Only sysctls of the container's own namespaces may be set.
pub fn namespaced_sysctls(
    requested: &BTreeMap<String, String>,
    namespaces: &Namespaces,
    has_own_network: bool,
    system: &dyn System,
) -> Result<BTreeMap<String, String>, String> {
    const IPC: [&str; 8] =
        ["msgmax", "msgmnb", "msgmni", "sem", "shmall", "shmmax", "shmmni", "shm_rmid_forced"];
    let mut all: BTreeMap<String, String> =
        requested.iter().map(|(key, value)| (dotted(key), value.clone())).collect();
    for key in all.keys() {
        let kernel = key.strip_prefix("kernel.");
        let own = match () {
            () if kernel.is_some_and(|k| IPC.contains(&k)) || key.starts_with("fs.mqueue.") => {
                namespaces.ipc != Namespace::Host
            }
            () if key.starts_with("net.") => namespaces.net != Namespace::Host,
            () => key == "kernel.domainname" && namespaces.uts == Namespace::New,
        };
        if !own {
            let why = if key.starts_with("net.") {
                "not allowed in host network namespace"
            } else {
                "is not in a separate kernel namespace"
            };
            return Err(format!("sysctl \"{key}\" {why}"));
        }
    }
    if has_own_network {
        // If the container has its own network namespace, let every user ping and listen on any port.
        for (key, value) in [("ip_unprivileged_port_start", "0"), ("ping_group_range", "0 2147483647")] {
            if system.exists(&Path::new("/proc/sys/net/ipv4").join(key)) {
                all.entry(format!("net.ipv4.{key}")).or_insert_with(|| value.to_owned());
            }
        }
    }
    Ok(all)
}

/// Converts a sysctl name to dot-separated form. Dots inside the components of a slash-separated name become slashes,
/// so `net/ipv4/conf/eth0.1/forwarding` becomes `net.ipv4.conf.eth0/1.forwarding`.
fn dotted(key: &str) -> String {
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        c => c,
    };
    match key.find(['.', '/']) {
        Some(at) if key[at..].starts_with('/') => key.chars().map(swap).collect(),
        _ => key.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::FakeSystem;

    #[test]
    fn only_own_sysctls() {
        let with = |key: &str| HostConfig {
            sysctls: Some([(key.to_owned(), "1".to_owned())].into()),
            ..HostConfig::default()
        };
        let own = Namespaces::default();
        let host_net = Namespaces { net: Namespace::Host, ..Namespaces::default() };
        assert!(sysctls(&with("net.ipv4.ip_forward"), &own, &FakeSystem).is_ok());
        assert!(sysctls(&with("net.ipv4.ip_forward"), &host_net, &FakeSystem).is_err());
        assert!(sysctls(&with("kernel.core_pattern"), &own, &FakeSystem).is_err());
        assert!(sysctls(&with("kernel.shmmax"), &own, &FakeSystem).is_ok());
        assert!(sysctls(&with("kernel.domainname"), &own, &FakeSystem).is_ok());
        let host_uts = Namespaces { uts: Namespace::Host, ..Namespaces::default() };
        assert!(sysctls(&with("kernel.domainname"), &host_uts, &FakeSystem).is_err());
        let slashes = sysctls(&with("net/ipv4/conf/eth0.100/forwarding"), &own, &FakeSystem).unwrap();
        assert!(slashes.contains_key("net.ipv4.conf.eth0/100.forwarding"), "{slashes:?}");
        let ports = "net.ipv4.ip_unprivileged_port_start";
        let set = |host: &HostConfig| sysctls(host, &own, &FakeSystem).unwrap().get(ports).cloned();
        assert_eq!(set(&HostConfig::default()).as_deref(), Some("0"));
        assert_eq!(set(&with(ports)).as_deref(), Some("1"));
        assert!(sysctls(&HostConfig::default(), &host_net, &FakeSystem).unwrap().is_empty());
    }
}

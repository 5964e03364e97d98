//! Sets up a sandbox's network. This is a pinned network namespace, which engine-net connects to the pod bridge or
//! passes to CNI plugins.
//!
//! The blocking work starts as soon as a function is called, not when its future is awaited, so the caller can do other
//! work in the meantime.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use engine_grpc::Status;
use engine_net::dual_stack::Netns;
use engine_net::dual_stack::pods::{HostPort, PluginInputs, Pod, PodNetwork};
use engine_types::error::chain;
use engine_types::network::Protocol;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::proto::{self, PortMapping};
use crate::state::Sandbox;
use crate::{Cri, Result, file_error, invalid, translate};

/// The pod network, which is opened on first use.
#[derive(Default)]
pub(crate) struct Network {
    current: Mutex<Option<Arc<PodNetwork>>>,
}

/// Checks that pods can get a network. If the previous engine process left pods behind, also takes over their addresses
/// and ports.
pub(crate) async fn check(cri: &Arc<Cri>) -> Result<()> {
    let cri = cri.clone();
    spawn_blocking(move || open(&cri)?.check().map_err(|error| failed(&error))).await?
}

/// Sets the node's pod address range, which comes from kubelet.
pub(crate) async fn set_range(cri: &Arc<Cri>, range: String) -> Result<()> {
    let cri = cri.clone();
    spawn_blocking(move || open(&cri)?.set_range(&range).map_err(|error| failed(&error))).await?
}

/// Creates the sandbox's network namespace, and returns it with its addresses. Returns `None` for a sandbox in the
/// host's network.
pub(crate) fn attach(
    cri: &Arc<Cri>,
    sandbox: &Arc<Sandbox>,
) -> JoinHandle<Result<Option<(PathBuf, Vec<String>)>>> {
    let cri = cri.clone();
    let sandbox = sandbox.clone();
    spawn_blocking(move || {
        if sandbox.uses_host_network() {
            return Ok(None);
        }
        let config = &sandbox.config;
        let [path, _] = namespace_paths(&cri.daemon.config().exec_root, &sandbox.id);
        let names = config.metadata.clone().unwrap_or_default();
        let pod = Pod {
            id: &sandbox.id,
            name: &names.name,
            namespace: &names.namespace,
            uid: &names.uid,
            annotations: &config.annotations,
            ports: &host_ports(&config.port_mappings)?,
        };
        let dns = config.dns_config.clone().unwrap_or_default();
        let mut inputs = PluginInputs::default();
        inputs.dns_servers = dns.servers;
        inputs.dns_searches = dns.searches;
        inputs.dns_options = dns.options;
        inputs.cgroup_path = translate::sandbox::cgroup_parent(config);
        let namespace = Netns::create(&path).map_err(|error| failed(&error))?;
        let addresses = open(&cri)?.attach_with(&pod, &inputs, &namespace).map_err(|error| failed(&error))?;
        Ok(Some((path, addresses.iter().map(IpAddr::to_string).collect())))
    })
}

/// Releases a sandbox's namespace, addresses and ports, if it has any.
pub(crate) fn detach(cri: &Arc<Cri>, sandbox: &Arc<Sandbox>) -> JoinHandle<Result<()>> {
    let cri = cri.clone();
    let sandbox = sandbox.clone();
    spawn_blocking(move || {
        open(&cri)?.detach(&sandbox.id).map_err(|error| failed(&error))?;
        let remove = |path: &PathBuf| Netns::remove(path).map_err(|error| file_error("remove", path, &error));
        namespace_paths(&cri.daemon.config().exec_root, &sandbox.id).iter().try_for_each(remove)
    })
}

fn open(cri: &Cri) -> Result<Arc<PodNetwork>> {
    let mut slot = cri.network.current.lock().expect("no code panics holding it");
    if let Some(network) = &*slot {
        return Ok(network.clone());
    }
    let config = cri.daemon.config();
    let network = PodNetwork::open(&config.data_root.join("pods/network"), &config.exec_root);
    let network = network.map_err(|error| failed(&error))?;
    network.retain(&|id| cri.sandbox(id).is_ok());
    Ok(slot.insert(Arc::new(network)).clone())
}

/// Returns where a sandbox's network namespace is pinned, and where releases up to 0.5.0 pinned it.
///
/// The host's own engine uses the directory of other runtimes, which the agents of Istio and Multus mount. An engine with
/// another exec root keeps to that.
fn namespace_paths(exec_root: &Path, id: &str) -> [PathBuf; 2] {
    let private = exec_root.join("pod-netns").join(id);
    if ["/var/run/docker", "/run/docker"].map(Path::new).contains(&exec_root) {
        [format!("/var/run/netns/cni-{id}").into(), private]
    } else {
        [private.clone(), private]
    }
}

/// Returns the host ports to publish. Skips mappings with host port 0, which kubelet sends for ports that are only
/// declared.
fn host_ports(mappings: &[PortMapping]) -> Result<Vec<HostPort>> {
    let convert = |mapping: &PortMapping| {
        let wrong = |what: &str| invalid(format!("hostPort {}: {what}", mapping.host_port));
        let port =
            |number| u16::try_from(number).ok().filter(|port| *port > 0).ok_or_else(|| wrong("invalid port"));
        let host_ip = match mapping.host_ip.as_str() {
            "" | "0.0.0.0" => None,
            text => Some(text.parse().map_err(|_| wrong("hostIP is not an IP address"))?),
        };
        let protocol = match mapping.protocol() {
            proto::Protocol::Tcp => Protocol::Tcp,
            proto::Protocol::Udp => Protocol::Udp,
            proto::Protocol::Sctp => return Err(wrong("SCTP is not supported")),
        };
        Ok(HostPort {
            protocol,
            host_ip,
            host_port: port(mapping.host_port)?,
            container_port: port(mapping.container_port)?,
        })
    };
    mappings.iter().filter(|mapping| mapping.host_port != 0).map(convert).collect()
}

fn failed(error: &dyn std::error::Error) -> Status {
    Status::failed(chain(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mappings_with_a_host_port_count() {
        let mapping = |protocol, host_port| PortMapping {
            protocol,
            host_port,
            container_port: 53,
            ..Default::default()
        };
        let expected =
            HostPort { protocol: Protocol::Udp, host_ip: None, host_port: 5353, container_port: 53 };
        assert_eq!(host_ports(&[mapping(2, 0), mapping(1, 5353)]), Ok(vec![expected]));
        assert!(host_ports(&[mapping(2, 1)]).is_err() && host_ports(&[mapping(0, 65536)]).is_err());
    }

    #[test]
    fn only_the_hosts_engine_pins_namespaces_outside_its_exec_root() {
        let paths = |root: &str| namespace_paths(Path::new(root), "1").map(|it| it.display().to_string());
        assert_eq!(paths("/var/run/docker/"), ["/var/run/netns/cni-1", "/var/run/docker/pod-netns/1"]);
        assert_eq!(paths("/run/second")[0], "/run/second/pod-netns/1");
    }
}

//! Connects the Kubernetes pods of one node to the network, through either the engine's built-in bridge or CNI plugins.
//!
//! ```text
//! pod ── veth ──┐
//! pod ── veth ── kube0 ── the host's routes ── other nodes ([`peers`]), or masqueraded to the outside
//! ```
//!
//! kubelet supplies the node's pod address range. The other settings come from [`Settings`], a file that kubed writes
//! before it starts kubelet. If the engine has never seen that file, it uses a default range, so that any CRI client
//! can run pods.
//!
//! Each attachment is recorded in a file before any request goes to the kernel or a plugin. After a crash, a partly
//! attached pod can therefore be detached. All calls block. Callers must not attach and detach the same pod
//! concurrently.

mod bandwidth;
mod bridge;
mod cni;
pub mod encryption;
mod error;
pub mod gate;
mod host_ports;
pub mod peers;
mod store;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::dual_stack::model::Protocol;
pub use crate::dual_stack::nft::sources::SourceFilter;
use crate::dual_stack::{Netns, Subnet};
use bandwidth::Bandwidth;
use bridge::PodBridge;
pub use error::PodError;
use gate::Gate;
use store::{Attachment, Node, Store};

/// The pods' bridge.
pub const BRIDGE: &str = "kube0";
/// The bit of a connection's mark by which the host firewall recognises connections to Services.
pub const SERVICE_MARK: u32 = 0x8000;
const SETTINGS_FILE: &str = "pod-network.json";

/// The cluster's network settings that the engine needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Settings {
    /// The address range of the pods on all nodes. Packets to this range are not masqueraded.
    pub pods: Subnet,
    pub mtu: u32,
    /// The CNI directories, if plugins rather than the bridge connect the pods.
    pub cni: Option<CniDirectories>,
    /// Whether pods must wait at the [`gate`] for their network policies before they join the bridge.
    #[serde(default)]
    pub gated: bool,
}

/// The directories that contain the CNI files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CniDirectories {
    pub configuration: PathBuf,
    pub plugins: PathBuf,
}

impl Default for CniDirectories {
    fn default() -> Self {
        Self { configuration: "/etc/cni/net.d".into(), plugins: "/opt/cni/bin".into() }
    }
}

impl Settings {
    #[must_use]
    pub fn new(pods: Subnet, mtu: u32, cni: Option<CniDirectories>) -> Self {
        Self { pods, mtu, cni, gated: false }
    }

    /// Writes the settings into `exec_root`, where the engine reads them. The engine need not be running.
    pub fn write(&self, exec_root: &Path) -> Result<(), PodError> {
        store::write(&exec_root.join(SETTINGS_FILE), self)
    }
}

/// A sandbox with a network namespace of its own.
#[derive(Debug, Clone, Copy)]
pub struct Pod<'a> {
    /// The sandbox's id, which consists of letters and digits. No two sandboxes may share the first 11 characters,
    /// because those name the pod's veth.
    pub id: &'a str,
    pub name: &'a str,
    pub namespace: &'a str,
    pub uid: &'a str,
    pub annotations: &'a BTreeMap<String, String>,
    pub ports: &'a [HostPort],
}

/// The facts about a pod that only CNI plugins use.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct PluginInputs {
    /// The name servers in the pod's resolv.conf.
    pub dns_servers: Vec<String>,
    /// The search domains in the pod's resolv.conf.
    pub dns_searches: Vec<String>,
    /// The options in the pod's resolv.conf.
    pub dns_options: Vec<String>,
    /// The pod's cgroup, relative to the root of the hierarchy.
    pub cgroup_path: Option<String>,
}

/// A port of the node that leads to a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    pub protocol: Protocol,
    /// The address on which the port is open, or `None` for all of the node's addresses.
    pub host_ip: Option<IpAddr>,
    pub host_port: u16,
    pub container_port: u16,
}

/// Connects and disconnects pods. Dropping it changes no interface and no rule.
#[derive(Debug)]
pub struct PodNetwork {
    store: Store,
    settings_file: PathBuf,
    gate: Gate,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    node: Node,
    attachments: BTreeMap<String, Attachment>,
    bridge: PodBridge,
}

impl PodNetwork {
    /// Takes over the pods that an earlier process recorded in `directory`, which must survive a reboot.
    pub fn open(directory: &Path, exec_root: &Path) -> Result<Self, PodError> {
        let store = Store::new(directory);
        let mut attachments = store.attachments()?;
        // After a reboot the bridge's addresses are free, but plugins still expect to be called.
        attachments.retain(|id, attachment| {
            let stays = attachment.cni.is_some() || attachment.has_namespace();
            stays || store.remove(id).is_err()
        });
        let bridge = PodBridge::resume(&attachments);
        let state = Mutex::new(State { node: store.node(), attachments, bridge });
        Ok(Self { store, settings_file: exec_root.join(SETTINGS_FILE), gate: Gate::new(exec_root), state })
    }

    /// Stores kubelet's `pod_cidr`: the node's ranges, separated by commas. An empty text changes nothing.
    pub fn set_range(&self, text: &str) -> Result<(), PodError> {
        if text.is_empty() {
            return Ok(());
        }
        let wrong = |reason| PodError::Range { range: text.to_owned(), reason };
        let ranges: Result<Vec<Subnet>, _> = text.split(',').map(|part| part.trim().parse()).collect();
        let ranges = ranges.map_err(|_| wrong("it is not in CIDR notation"))?;
        let mut state = self.refreshed()?;
        if state.node.cni().is_none() {
            match ranges[..] {
                [range] if !range.is_ipv6() && range.prefix() <= 30 => {}
                [range] if !range.is_ipv6() => return Err(wrong("it has no address for a pod")),
                _ => return Err(wrong("the built-in network takes one IPv4 range; IPv6 needs CNI plugins")),
            }
        }
        let node = Node { ranges, settings: state.node.settings.clone() };
        self.replace_node(&mut state, node)
    }

    /// Checks that pods can be attached. Also restores rules that another program has flushed.
    pub fn check(&self) -> Result<(), PodError> {
        let mut state = self.refreshed()?;
        let State { node, attachments, bridge } = &mut *state;
        match node.cni() {
            Some(directories) => cni::Network::load(directories).map(drop),
            // An engine outside a cluster has no bridge until its first pod.
            None if node.settings.is_none() && attachments.is_empty() => Ok(()),
            None => {
                bridge.ensure(node, attachments)?;
                Ok(bridge.heal()?)
            }
        }
    }

    /// Creates `eth0` in a pod's pinned namespace, and returns the pod's addresses with the primary address first.
    /// After a failure, removing the namespace is enough to clean up.
    pub fn attach(&self, pod: &Pod<'_>, namespace: &Netns) -> Result<Vec<IpAddr>, PodError> {
        self.attach_with(pod, &PluginInputs::default(), namespace)
    }

    /// Attaches a pod like [`Self::attach`], and offers `inputs` to the CNI plugins.
    pub fn attach_with(
        &self,
        pod: &Pod<'_>,
        inputs: &PluginInputs,
        namespace: &Netns,
    ) -> Result<Vec<IpAddr>, PodError> {
        let attached = self.connect(pod, inputs, namespace);
        if attached.is_err()
            && let Err(error) = self.detach(pod.id)
        {
            tracing::warn!(pod = pod.id, error = %engine_types::error::chain(&error), "could not detach the pod");
        }
        attached
    }

    fn connect(
        &self,
        pod: &Pod<'_>,
        inputs: &PluginInputs,
        namespace: &Netns,
    ) -> Result<Vec<IpAddr>, PodError> {
        let bandwidth = Bandwidth::of(pod.annotations)?;
        let mut attachment = Attachment { namespace: namespace.path().to_owned(), ..Attachment::default() };
        let mut state = self.refreshed()?;
        let State { node, attachments, bridge } = &mut *state;
        if let Some(directories) = node.cni() {
            let mut call = cni::Network::load(directories)?.call(pod, inputs, bandwidth, &node.ranges);
            drop(state);
            attachment.cni = Some(call.clone());
            self.record(pod.id, attachment.clone())?;
            let addresses = call.add(pod.id, namespace.path())?;
            attachment.cni = Some(call);
            self.record(pod.id, attachment)?;
            return Ok(addresses);
        }
        let network = bridge.ensure(node, attachments)?;
        let address = bridge.allocate(node.range()?, attachments)?;
        attachment.address = Some(address);
        attachment.ports = bridge.ports.reserve(pod.id, pod.ports)?;
        let ports = attachment.ports.clone();
        attachments.insert(pod.id.to_owned(), attachment.clone());
        self.store.save(pod.id, &attachment)?;
        if !ports.is_empty() {
            bridge.write_rules(node, attachments)?;
        }
        drop(state);
        self.gate.pass(pod, address)?;
        bridge::connect(namespace, &network, pod.id, address, bandwidth)?;
        bridge::forget_flows(&ports, None);
        Ok(vec![address.into()])
    }

    /// Releases a pod's address and ports, and ignores an unknown ID. The caller should then remove the pod's
    /// namespace, which also deletes its interface.
    pub fn detach(&self, id: &str) -> Result<(), PodError> {
        let Some(attachment) = self.lock().attachments.get(id).cloned() else { return Ok(()) };
        if let Some(call) = &attachment.cni {
            let namespace =
                if attachment.has_namespace() { Some(attachment.namespace.as_path()) } else { None };
            call.delete(id, namespace)?;
        }
        let mut state = self.lock();
        let State { node, attachments, bridge } = &mut *state;
        attachment.address.map_or(Ok(()), |address| self.gate.release(address))?;
        self.store.remove(id)?;
        attachments.remove(id);
        if !attachment.ports.is_empty() {
            bridge.ports.release(id);
            bridge.write_rules(node, attachments)?;
            drop(state);
            bridge::forget_flows(&attachment.ports, attachment.address);
        }
        Ok(())
    }

    /// Detaches the pods that the caller does not know, and logs failures.
    pub fn retain(&self, is_known: &dyn Fn(&str) -> bool) {
        let all: Vec<String> = self.lock().attachments.keys().cloned().collect();
        for id in all.iter().filter(|id| !is_known(id)) {
            if let Err(error) = self.detach(id) {
                tracing::warn!(pod = id, error = %engine_types::error::chain(&error), "could not detach the pod");
            }
        }
    }

    fn record(&self, id: &str, attachment: Attachment) -> Result<(), PodError> {
        self.store.save(id, &attachment)?;
        self.lock().attachments.insert(id.to_owned(), attachment);
        Ok(())
    }

    /// Locks the state and loads kubed's latest settings into it. The settings are also stored, since kubed's file does
    /// not survive a reboot.
    fn refreshed(&self) -> Result<MutexGuard<'_, State>, PodError> {
        let mut state = self.lock();
        if let Some(settings) = store::read::<Settings>(&self.settings_file)? {
            let node = Node { ranges: state.node.ranges.clone(), settings: Some(settings) };
            self.replace_node(&mut state, node)?;
        }
        Ok(state)
    }

    fn replace_node(&self, state: &mut State, node: Node) -> Result<(), PodError> {
        if state.node != node {
            self.store.save_node(&node)?;
            state.node = node;
            state.bridge.invalidate();
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes the bridge with its rules, the routes to other nodes, and the settings. Detach all pods first.
pub fn remove(exec_root: &Path) -> Result<(), PodError> {
    peers::remove()?;
    encryption::remove()?;
    store::remove(&Gate::new(exec_root).socket())?;
    bridge::remove()?;
    store::remove(&exec_root.join(SETTINGS_FILE))
}

/// Returns the address at `offset` in an IPv4 range.
fn nth(range: Subnet, offset: u128) -> Option<Ipv4Addr> {
    match range.nth(offset)? {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

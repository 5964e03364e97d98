//! Finds the nodes and pods that need attention, each with its reason. A pod that is merely starting or stopping is not
//! reported until a grace period has passed.

use std::time::Duration;

use kube_client::Client;
use kube_client::objects::{Condition, ContainerStatus, Node, Object as _, Pod, StateDetail};
use kube_core::Network;
use kube_core::annotations::{ENFORCED, NETWORK_ERROR, POLICY, PUBLIC_KEY};
use machine_core::driver::{Cancel, DriverError};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::{Result, block_on};

/// How long a pod may take to start or to stop.
const GRACE: Duration = Duration::from_secs(120);
/// The reasons of a waiting container that do not indicate a failure.
const STARTING: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];
/// The node conditions other than `Ready` that report a problem while they are true.
const PRESSURES: [&str; 4] = ["MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"];

/// The state of a cluster's Kubernetes.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Health {
    /// All nodes.
    pub nodes: Vec<NodeState>,
    /// The nodes and pods that need attention, nodes first.
    pub findings: Vec<Finding>,
    /// Informational messages for the user that do not indicate a problem.
    pub notes: Vec<String>,
}

/// The state of one node.
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeState {
    /// The node's name.
    pub name: String,
    /// The node's status as kubectl prints it, such as `Ready,SchedulingDisabled`.
    pub state: String,
    /// The version of the node's kubelet.
    pub version: String,
    /// The number of the node's pods that have not ended.
    pub pods: usize,
}

/// A node or a pod that needs attention.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The pod's namespace, or `None` for a node.
    pub namespace: Option<String>,
    /// The name of the node or pod.
    pub name: String,
    /// The name of the affected node. For a pod, this is the node that the pod runs on, or empty if the pod is
    /// unscheduled.
    pub node: String,
    /// The state in one word, such as `NotReady` or `CrashLoopBackOff`.
    pub state: String,
    /// The explanation of the state, which may be empty.
    pub reason: String,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "pod {namespace}/{}: {}", self.name, self.state)?,
            None => write!(f, "node {}: {}", self.name, self.state)?,
        }
        if self.reason.is_empty() { Ok(()) } else { write!(f, ": {}", self.reason) }
    }
}

/// Reads the nodes and pods, within `limit`.
pub fn observe(client: &Client, network: Network, limit: Duration) -> Result<Health> {
    let read = async {
        let nodes = client.list::<Node>(Node::PATH).await?;
        let pods = client.list::<Pod>(Pod::PATH).await?;
        let mut health = judge(&nodes, &pods, OffsetDateTime::now_utc());
        if network == Network::Builtin {
            let policies = client.get("/apis/networking.k8s.io/v1/networkpolicies?limit=1").await?;
            if policies["items"].get(0).is_some() {
                health.notes.extend(unenforced(&nodes));
            }
        }
        Ok::<_, kube_client::Error>(health)
    };
    block_on(&Cancel::default(), async {
        let failed = || DriverError::failed("Kubernetes' API does not answer");
        let read = tokio::time::timeout(limit, read).await;
        read.map_err(|_| failed().source(format!("no response within {} s", limit.as_secs())))?
            .map_err(|error| failed().source(error))
    })
}

/// Returns a note about the nodes that do not enforce network policies, for a cluster that has such policies.
fn unenforced(nodes: &[Node]) -> Option<String> {
    let silent = nodes.iter().filter(|node| node.metadata.annotation(POLICY).is_empty());
    let names = silent.map(|node| node.metadata.name.as_str()).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| {
        format!("NetworkPolicy is not enforced on {names}: `rmachine upgrade` them and the managers")
    })
}

/// Returns the state and reason of a node's network problem, if its kubed reports a problem.
fn of_network(node: &Node, others_encrypt: bool) -> Option<(&'static str, &str)> {
    let [error, policy, key] = [NETWORK_ERROR, POLICY, PUBLIC_KEY].map(|name| node.metadata.annotation(name));
    if !error.is_empty() {
        Some(("NetworkFailed", error))
    } else if !["", ENFORCED].contains(&policy) {
        Some(("NetworkPolicyFailed", policy))
    } else if others_encrypt && key.is_empty() {
        Some((
            "NotEncrypted",
            "its pods are cut off from those of other nodes; it may need `rmachine upgrade`",
        ))
    } else {
        None
    }
}

fn judge(nodes: &[Node], pods: &[Pod], now: OffsetDateTime) -> Health {
    let mut health = Health::default();
    let some_encrypt = nodes.iter().any(|it| it.is_ready() && !it.metadata.annotation(PUBLIC_KEY).is_empty());
    for node in nodes {
        let name = &node.metadata.name;
        let is_here = |pod: &&Pod| {
            pod.spec.node_name == *name && !["Succeeded", "Failed"].contains(&&*pod.status.phase)
        };
        let cordon = if node.spec.unschedulable { ",SchedulingDisabled" } else { "" };
        health.nodes.push(NodeState {
            name: name.clone(),
            state: format!("{}{cordon}", if node.is_ready() { "Ready" } else { "NotReady" }),
            version: node.status.node_info.kubelet_version.clone(),
            pods: pods.iter().filter(is_here).count(),
        });
        health
            .findings
            .extend(of_node(node).map(|(state, reason)| finding(None, name, name, state, &reason)));
        if node.is_ready()
            && let Some((state, reason)) = of_network(node, some_encrypt)
        {
            health.findings.push(finding(None, name, name, state, reason));
        }
    }
    for pod in pods {
        let namespace = Some(pod.metadata.namespace.clone());
        let name = &pod.metadata.name;
        let found = of_pod(pod, now)
            .map(|(state, reason)| finding(namespace, name, &pod.spec.node_name, state, &reason));
        health.findings.extend(found);
    }
    health
}

/// Builds a finding with a sanitised reason, because a container controls that text and it is printed on a terminal.
fn finding(namespace: Option<String>, name: &str, node: &str, state: &str, reason: &str) -> Finding {
    let plain =
        |text: &str| text.trim().chars().take(400).map(|c| if c.is_control() { ' ' } else { c }).collect();
    Finding {
        namespace,
        name: name.to_owned(),
        node: node.to_owned(),
        state: plain(state),
        reason: plain(reason),
    }
}

fn condition<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|it| it.r#type == kind)
}

fn of_node(node: &Node) -> Option<(&str, String)> {
    let conditions = &node.status.conditions;
    if !node.is_ready() {
        return Some((
            "NotReady",
            condition(conditions, "Ready").map(|it| it.message.clone()).unwrap_or_default(),
        ));
    }
    let pressure = conditions.iter().find(|it| PRESSURES.contains(&&*it.r#type) && it.status == "True")?;
    Some((&pressure.r#type, pressure.message.clone()))
}

fn of_pod(pod: &Pod, now: OffsetDateTime) -> Option<(&str, String)> {
    let is_overdue = |time: &str| OffsetDateTime::parse(time, &Rfc3339).is_ok_and(|time| now - time > GRACE);
    let status = &pod.status;
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        return is_overdue(deadline)
            .then(|| ("Terminating", "its node or a finalizer has not released it".into()));
    }
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    match status.phase.as_str() {
        "Succeeded" => return None,
        // A controller replaces such a pod, or reports the failure itself.
        "Failed" if pod.metadata.owner_references.iter().any(|owner| owner.controller) => return None,
        "Failed" if !status.reason.is_empty() => return Some((&status.reason, status.message.clone())),
        "Failed" => return containers.find_map(of_container).or(Some(("Failed", status.message.clone()))),
        _ => {}
    }
    if let Some(found) = containers.find_map(of_container) {
        return Some(found);
    }
    if let Some(unscheduled) = condition(&status.conditions, "PodScheduled").filter(|it| it.status == "False")
    {
        return Some((&unscheduled.reason, unscheduled.message.clone()));
    }
    let ready = condition(&status.conditions, "Ready");
    let since = ready.map_or(&pod.metadata.creation_timestamp, |it| &it.last_transition_time);
    let state = if status.phase == "Running" { "NotReady" } else { "Pending" };
    (!pod.is_ready() && is_overdue(since))
        .then(|| (state, ready.map(|it| it.message.clone()).unwrap_or_default()))
}

fn of_container(container: &ContainerStatus) -> Option<(&str, String)> {
    let name = &container.name;
    let ended = |exit: &StateDetail| {
        let words = if exit.message.is_empty() { String::new() } else { format!(": {}", exit.message) };
        format!("container {name} ended with status {} ({}){words}", exit.exit_code, exit.reason)
    };
    if let Some(exit) = container.state.terminated.as_ref().filter(|exit| exit.exit_code != 0) {
        return Some((&exit.reason, ended(exit)));
    }
    let waiting = container.state.waiting.as_ref().filter(|it| !STARTING.contains(&&*it.reason))?;
    let crash =
        if waiting.reason == "CrashLoopBackOff" { container.last_state.terminated.as_ref() } else { None };
    Some((&waiting.reason, crash.map_or_else(|| format!("container {name}: {}", waiting.message), ended)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use time::macros::datetime;

    use super::*;

    #[test]
    fn what_nodes_report_of_their_network_is_shown() {
        let node = |name: &str, annotations| {
            let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            Node::decode(json!({"metadata": {"name": name, "annotations": annotations}, "status": status}))
                .unwrap()
        };
        let nodes = [
            node("good", json!({POLICY: ENFORCED, PUBLIC_KEY: "01"})),
            node("old", json!({})),
            node("a", json!({POLICY: "no module"})),
            node("b", json!({POLICY: ENFORCED, NETWORK_ERROR: "no device"})),
        ];
        let findings = judge(&nodes, &[], OffsetDateTime::UNIX_EPOCH).findings;
        let states: Vec<_> = findings.iter().map(|it| format!("{} {}", it.name, it.state)).collect();
        assert_eq!(states, ["old NotEncrypted", "a NetworkPolicyFailed", "b NetworkFailed"]);
        assert!(unenforced(&nodes).unwrap().contains(" on old: ") && unenforced(&nodes[..1]).is_none());
    }

    #[test]
    fn what_needs_attention_is_named_with_its_reason() {
        let node = |name: &str, conditions: Value| {
            Node::decode(json!({"metadata": {"name": name}, "status": {"conditions": conditions}})).unwrap()
        };
        let ready = json!({"type": "Ready", "status": "True"});
        let nodes = [
            node("a", json!([ready])),
            node("b", json!([{"type": "Ready", "status": "Unknown", "message": "Kubelet stopped posting."}])),
            node("c", json!([ready, {"type": "DiskPressure", "status": "True"}])),
        ];
        let pod = |name: &str, created: &str, status: Value| {
            let metadata = json!({"namespace": "n", "name": name, "creationTimestamp": format!("2026-01-01T{created}:00Z")});
            Pod::decode(json!({"metadata": metadata, "spec": {"nodeName": "a"}, "status": status})).unwrap()
        };
        let waiting = |reason: &str| {
            let last = json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}});
            let state = json!({"waiting": {"reason": reason, "message": "no\u{1b}such"}});
            json!({"phase": "Pending", "containerStatuses": [{"name": "c", "state": state, "lastState": last}]})
        };
        let unschedulable = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no CPU"});
        let pods = [
            pod("well", "11:00", json!({"phase": "Running", "conditions": [ready]})),
            pod("done", "11:00", json!({"phase": "Succeeded"})),
            pod("young", "11:59", waiting("ContainerCreating")),
            pod("stuck", "11:00", waiting("ContainerCreating")),
            pod("crash", "11:59", waiting("CrashLoopBackOff")),
            pod("pull", "11:59", waiting("ErrImagePull")),
            pod("large", "11:59", json!({"phase": "Pending", "conditions": [unschedulable]})),
        ];
        let health = judge(&nodes, &pods, datetime!(2026-01-01 12:00 UTC));
        assert_eq!((health.nodes[0].pods, &*health.nodes[1].state), (6, "NotReady"));
        assert_eq!(
            health.findings.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [
                "node b: NotReady: Kubelet stopped posting.",
                "node c: DiskPressure",
                "pod n/stuck: Pending",
                "pod n/crash: CrashLoopBackOff: container c ended with status 137 (OOMKilled)",
                "pod n/pull: ErrImagePull: container c: no such",
                "pod n/large: Unschedulable: no CPU",
            ]
        );
    }
}

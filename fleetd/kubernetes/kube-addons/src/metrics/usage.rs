//! Converts a kubelet's summary to the fields of NodeMetrics and PodMetrics. Pure.

use std::collections::BTreeMap;

use kube_client::objects::Metadata;
use serde_json::{Value, json};

/// The interval at which kubelet samples the CPU time.
const WINDOW: &str = "10s";

/// What one kubelet has measured.
pub(super) struct Usage {
    node: Option<Value>,
    /// The usage of each pod, by UID.
    pods: BTreeMap<String, Value>,
}

impl Usage {
    pub(super) fn new(summary: &Value) -> Self {
        let node = &summary["node"];
        let pods = summary["pods"].as_array().into_iter().flatten();
        Self {
            node: usage(node)
                .map(|usage| json!({"timestamp": node["cpu"]["time"], "window": WINDOW, "usage": usage})),
            pods: pods.filter_map(|it| Some((it["podRef"]["uid"].as_str()?.to_owned(), pod(it)?))).collect(),
        }
    }

    pub(super) fn node(&self) -> Option<&Value> {
        self.node.as_ref()
    }

    /// Returns a pod's usage. A static pod is looked up by the UID in its mirror annotation, because kubelet knows it
    /// under a different UID than the API server does.
    pub(super) fn pod(&self, pod: &Metadata) -> Option<&Value> {
        self.pods.get(pod.annotations.get("kubernetes.io/config.mirror").unwrap_or(&pod.uid))
    }
}

/// Converts a pod's summary. Returns `None` unless every container is measured, since the autoscaler would mistake a
/// partial sum for the total.
fn pod(summary: &Value) -> Option<Value> {
    let measured = summary["containers"].as_array()?;
    let container = |container: &Value| Some(json!({"name": container["name"], "usage": usage(container)?}));
    let containers: Vec<Value> = measured.iter().map(container).collect::<Option<_>>()?;
    Some(json!({"timestamp": measured.first()?["cpu"]["time"], "window": WINDOW, "containers": containers}))
}

fn usage(summary: &Value) -> Option<Value> {
    let cpu = summary["cpu"]["usageNanoCores"].as_u64()?;
    let memory = summary["memory"]["workingSetBytes"].as_u64()?;
    Some(json!({"cpu": format!("{cpu}n"), "memory": format!("{}Ki", memory / 1024)}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_reported_whole_or_not_at_all() {
        let measured = json!({"name": "a", "cpu": {"time": "t", "usageNanoCores": 5}, "memory": {"workingSetBytes": 2048}});
        let new = json!({"name": "b", "cpu": {"time": "t"}, "memory": {"workingSetBytes": 2048}});
        let pods = json!([
            {"podRef": {"uid": "1"}, "containers": [measured]},
            {"podRef": {"uid": "2"}, "containers": [measured, new]},
        ]);
        let usage = Usage::new(&json!({"node": measured, "pods": pods}));
        assert_eq!(usage.node().unwrap()["usage"], json!({"cpu": "5n", "memory": "2Ki"}));
        assert_eq!(usage.pods.keys().collect::<Vec<_>>(), ["1"]);
        assert_eq!(usage.pods["1"]["containers"][0]["usage"]["cpu"], "5n");
    }
}

//! Chooses the machines that build a cluster's images. This module does no I/O.
//!
//! An unchanged source gives the same image only where the build cache is, so the choice must not depend on the
//! workstation, or change when a machine joins.

use std::collections::BTreeMap;

use swarm_api::{Node, NodeRole, NodeState};

/// The node label that, with the value `true`, makes a machine the builder for its architecture.
const BUILDER_LABEL: &str = "rmachine.builder";

/// Returns the host names of the ready nodes of each architecture, the best builder first. Managers come before
/// workers, because every machine runs what the builder delivers.
pub(super) fn candidates(nodes: &[Node]) -> BTreeMap<&str, Vec<&str>> {
    let mut ready = Vec::from_iter(nodes.iter().filter(|node| node.status.state == NodeState::Ready));
    ready.sort_by_key(|node| {
        let is_chosen = node.spec.labels.get(BUILDER_LABEL).is_some_and(|value| value == "true");
        (!is_chosen, node.spec.role != NodeRole::Manager, node.created_at, node.id.clone())
    });
    let mut candidates = BTreeMap::<_, Vec<_>>::new();
    for node in ready {
        let description = &node.description;
        candidates
            .entry(description.platform.architecture.as_str())
            .or_default()
            .push(&*description.hostname);
    }
    candidates
}

/// Returns whether every node gets pinned images by itself. Releases up to 0.5.0 do not, and they also lack the plugin
/// for container settings.
pub(super) fn all_fetch_images(nodes: &[Node]) -> bool {
    let plugin = swarm_api::settings::plugin();
    let mut ready = nodes.iter().filter(|node| node.status.state == NodeState::Ready);
    ready.all(|node| node.description.engine.plugins.contains(&plugin))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_oldest_manager_builds_unless_a_label_says_otherwise() {
        let node = |(name, role, year, architecture, state): (&str, &str, u32, &str, &str)| -> Node {
            serde_json::from_value(json!({
                "CreatedAt": format!("{year}-01-01T00:00:00Z"), "Spec": {"Role": role}, "Status": {"State": state},
                "Description": {"Hostname": name, "Platform": {"Architecture": architecture}},
            }))
            .unwrap()
        };
        let mut nodes = [
            ("young", "manager", 2026, "x86_64", "ready"),
            ("worker", "worker", 2020, "x86_64", "ready"),
            ("old", "manager", 2024, "x86_64", "ready"),
            ("down", "manager", 2021, "x86_64", "down"),
            ("pi", "worker", 2025, "aarch64", "ready"),
        ]
        .map(node);
        let expected = [("aarch64", vec!["pi"]), ("x86_64", vec!["old", "young", "worker"])];
        assert_eq!(candidates(&nodes), expected.into());
        nodes[1].spec.labels.insert(BUILDER_LABEL.into(), "true".into());
        assert_eq!(candidates(&nodes)["x86_64"], ["worker", "old", "young"]);
    }
}

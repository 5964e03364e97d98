//! Tests Kubernetes in namespaces. The test steps are the scripts in `steps/`.

mod long;
mod suites;
mod users;

use kube_tests::{Cluster, EVERYDAY, quickly_compacting, settings};

#[test]
fn a_manager_and_a_worker_run_everyday_workloads() {
    let Some(cluster) = Cluster::start(1, 1, quickly_compacting()) else { return };
    let story = cluster.story();
    if story.run(&["nodes"], 1) {
        story.run(&[&["compaction"], EVERYDAY, &["outside", "workers"]].concat(), 12);
        story.run(&["crashes", "drain"], 1);
    }
    story.finish();
}

/// Runs steps against containerd and kube-proxy, which validates the steps themselves rather than the product.
#[test]
fn the_steps_hold_on_containerd_and_kube_proxy() {
    let Some(cluster) = Cluster::start(1, 1, settings()) else { return };
    let story = cluster.story();
    if story.run(&["nodes"], 1) && cluster.become_reference() && story.run(&["reference"], 1) {
        story.run(&["services", "streams", "probes", "mounts", "limits", "eviction"], 6);
    }
    story.finish();
}

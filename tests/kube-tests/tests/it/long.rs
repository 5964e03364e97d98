//! Tests that take minutes, in which certificates expire, nodes are lost and API servers restart.

use kube_tests::{Cluster, settings};

#[test]
fn a_shop_runs_on_traefik_postgresql_and_a_webhook() {
    if !["traefik", "openssl"].into_iter().all(test_kit::has) {
        return;
    }
    let Some(cluster) = Cluster::start(1, 1, settings()) else { return };
    let packages = ["postgresql-17", "python3-psycopg2", "libllvm19-", "locales-", "perl-", "libjson-perl-"];
    let debian = system_tests::debian_root("kubernetes-shop", &packages).unwrap();
    std::os::unix::fs::symlink(debian, cluster.dir().join("debian")).unwrap();
    let manifest = include_str!("../../../../docs/examples/ingress/traefik.yaml");
    std::fs::write(cluster.dir().join("traefik.yaml"), manifest).unwrap();
    let story = cluster.story();
    if story.run(&["nodes"], 1) {
        story.run(&["shop"], 1);
    }
    story.finish();
}

#[test]
fn three_managers_renew_certificates_and_survive_a_loss_and_a_restart() {
    let Some(cluster) = Cluster::start(3, 0, settings()) else { return };
    let story = cluster.story();
    if story.run(&["nodes", "renewal"], 1) && story.run(&["autoscaler", "before-loss"], 2) {
        cluster.power_off(&cluster.nodes[0]);
        story.run(&["after-loss"], 1);
        cluster.nodes[1..].iter().for_each(|node| cluster.power_off(node));
        for node in &cluster.nodes {
            node.power_on();
            cluster.boot(node);
        }
        story.run(&["after-restart"], 1);
    }
    story.finish();
}

/// The programs are the usual ones under another name, so this tests only our side of 1.37's changes.
#[test]
fn the_settings_of_1_37_keep_metrics_and_mounts_in_other_ranges() {
    let mut settings = settings();
    settings.set_version("1.37.0".parse().unwrap());
    settings.pod_range = "172.28.0.0/20".parse().unwrap();
    settings.service_range = "198.19.4.0/24".parse().unwrap();
    let Some(cluster) = Cluster::start(1, 1, settings) else { return };
    let story = cluster.story();
    if story.run(&["nodes"], 1) {
        story.run(&["metrics", "next-version", "mounts", "volumes", "services", "dns", "runtime"], 4);
    }
    story.finish();
}

#[test]
fn nodes_return_at_new_addresses() {
    let Some(mut cluster) = Cluster::start(2, 1, settings()) else { return };
    run(&cluster, &["nodes", "before-loss"]);
    cluster.nodes.iter().for_each(|node| cluster.power_off(node));
    // kubectl connects to the second address, which still belongs to a manager after the move.
    for (node, host) in cluster.nodes.iter_mut().zip([2, 3, 1]) {
        node.address = [192, 168, 77, host].into();
        node.power_on();
    }
    cluster.nodes.iter().for_each(|node| cluster.boot(node));
    run(&cluster, &["after-move"]);
    for (node, host) in cluster.nodes[1..].iter_mut().zip([12, 13]) {
        node.renumber([192, 168, 77, host].into());
        node.must("ip route add default via 192.168.77.254");
    }
    run(&cluster, &["after-move"]);
}

fn run(cluster: &Cluster, steps: &[&str]) {
    let story = cluster.story();
    story.run(steps, 1);
    story.finish();
}

#[test]
fn nodes_follow_their_machines_through_a_restore_an_upgrade_and_changes_of_role() {
    let Some(cluster) = Cluster::start(1, 1, settings()) else { return };
    let story = cluster.story();
    if story.run(&["nodes"], 1) {
        story.run(&["peers", "metrics-server", "machine-drain", "restore", "roles", "removal"], 1);
    }
    story.finish();
}

#[test]
fn the_cluster_of_b5a5d753_opens_whole() {
    let Some(cluster) = Cluster::of_release("b5a5d753") else { return };
    let story = cluster.story();
    story.run(&["after-upgrade"], 1);
    story.finish();
}

//! Upgrades three managers one after another, while they run services. While the releases are mixed, an old node
//! changes the role of an upgraded node, and an upgraded node changes the role of an old node.

use std::os::unix::fs::symlink;
use std::path::Path;

use swarm_tests::{Lab, Node, built, machines};

const DAEMONS: [&str; 3] = ["engined", "fleetd", "kvd"];
const DEPLOY: &str = "set -e; printf hunter2 | docker secret create password -
    docker network create -d overlay app
    create='docker service create -d --no-resolve-image --stop-grace-period 0s --restart-delay 0s --network app'
    $create --name web --replicas 3 -p 80:80 --secret password --update-parallelism 0 --update-monitor 1s \
        busybox httpd -f -h /run/secrets
    $create --name client --mode global busybox sleep 1000";

#[test]
fn a_swarm_keeps_its_services_and_changes_roles() {
    let Some((previous, lab)) = super::previous_release().zip(Lab::new()) else { return };
    let links = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let nodes = links.each_ref().map(|links| old_node(&lab, links.path(), &previous));
    nodes[0].init();
    nodes[1..].iter().for_each(|node| node.join(&nodes[0], "manager"));
    upgrade_in_turn(&nodes, &previous, |index| {
        nodes[index].stop_engine();
        link_daemons(links[index].path(), &built(""));
        nodes[index].start_engine();
    });
}

#[test]
fn a_cluster_keeps_its_containers_and_changes_roles() {
    let Some((previous, lab)) = super::previous_release().zip(Lab::new()) else { return };
    let links = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let nodes = links.each_ref().map(|links| old_node(&lab, links.path(), &previous));
    machines::provision(&nodes, 3);
    nodes.iter().for_each(|node| link_daemons(&node.dir().join("bin"), &previous));
    nodes.iter().for_each(machines::boot);
    upgrade_in_turn(&nodes, &previous, |index| {
        let node = &nodes[index];
        let containers = node.must("docker ps -q");
        node.stop_engine();
        link_daemons(links[index].path(), &built(""));
        link_daemons(&node.dir().join("bin"), &built(""));
        node.start_engine();
        node.must("systemctl restart kv fleet");
        until_serving(&nodes);
        assert_eq!(node.must("docker ps -q"), containers);
    });
}

fn upgrade_in_turn(nodes: &[Node; 3], previous: &Path, upgrade: impl Fn(usize)) {
    until_managers(nodes);
    nodes[0].must(DEPLOY);
    until_serving(nodes);
    for (index, node) in nodes.iter().enumerate() {
        assert_runs(node, previous);
        upgrade(index);
        until_serving(nodes);
        assert_runs(node, &built(""));
        match index {
            0 => demote_and_promote(node, &nodes[2]),
            1 => demote_and_promote(&nodes[2], node),
            _ => {}
        }
        until_managers(nodes);
        node.must(&format!("docker service update -q --no-resolve-image --env-add ROUND={index} web"));
        until_serving(nodes);
    }
}

fn demote_and_promote(manager: &Node, node: &Node) {
    manager.must(&format!("docker node demote {}", node.name));
    node.wait_for(
        "docker info --format '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'",
        "active false",
    );
    node.wait_for("ls -d var/lib/kv root/swarm/store 2>/dev/null | wc -l", "0");
    manager.must(&format!("docker node promote {}", node.name));
    node.wait_for("ls -d var/lib/kv root/swarm/store 2>/dev/null | wc -l", "1");
}

fn until_managers(nodes: &[Node]) {
    let list = "docker node ls --format '{{.Status}} {{.ManagerStatus}}' | sort";
    nodes.iter().for_each(|node| node.wait_for(list, "Ready Leader\nReady Reachable\nReady Reachable"));
}

/// Waits until each node reaches the tasks through the routing mesh, and by name through the overlay.
fn until_serving(nodes: &[Node]) {
    until_managers(nodes);
    let by_name = "docker exec $(docker ps -qf name=client) timeout 2 wget -qO- web/password";
    for node in nodes {
        node.wait_for("docker service ls --format '{{.Replicas}}'", "3/3\n3/3");
        for request in ["curl -fsm 2 127.0.0.1/password", by_name] {
            node.wait_for(&format!("for task in 1 2 3; do {request}; done"), &"hunter2".repeat(3));
        }
    }
}

pub(super) fn old_node(lab: &Lab, links: &Path, previous: &Path) -> Node {
    link_daemons(links, previous);
    lab.node_of(&links.join("engined"))
}

pub(super) fn link_daemons(links: &Path, programs: &Path) {
    for daemon in DAEMONS {
        symlink(programs.join(daemon), links.join("new")).unwrap();
        std::fs::rename(links.join("new"), links.join(daemon)).unwrap();
    }
}

fn assert_runs(node: &Node, programs: &Path) {
    for daemon in DAEMONS {
        let pid = node.pids(daemon).pop().unwrap_or_else(|| panic!("{} runs no {daemon}", node.name));
        node.must(&format!("test /proc/{pid}/exe -ef '{}'", programs.join(daemon).display()));
    }
}

//! Tests nodes that form a cluster by running `fleetctl discover` with the same settings. The system tests cover
//! discovery tokens and the workstation's side.

use fleet_discover::Settings;
use machine_core::ignition::data_url;
use serde_json::json;
use swarm_tests::{Lab, Node, eventually, machines};

const ROLES: &str =
    "docker node ls --format '{{.Status}} {{if .ManagerStatus}}manager{{else}}worker{{end}}' | sort";

fn settings(nodes: &[Node], managers: usize, seconds: i64) -> Settings {
    let expires = time::OffsetDateTime::now_utc().unix_timestamp() + seconds;
    let mut settings = Settings::new("home".into(), managers, expires);
    settings.addresses = nodes.iter().map(|node| node.address).collect();
    settings
}

/// Boots a node with these settings. All nodes begin with the same machine id.
fn boot_with(node: &Node, settings: &Settings) {
    let file = json!({ "path": "/etc/discovery.json", "contents": { "source": data_url(&json!(settings).to_string()) } });
    let contents = "[Service]\nExecStart=/usr/bin/fleetctl discover /etc/discovery.json\n";
    let unit = json!({ "name": "discover.service", "contents": contents });
    machines::install(
        node,
        &"1".repeat(32),
        &json!({ "storage": { "files": [file] }, "systemd": { "units": [unit] } }),
    );
    boot(node);
}

fn boot(node: &Node) {
    node.must("ln -s $PWD/sock /run/docker.sock");
    machines::boot(node);
}

fn replace_disk(node: &Node) {
    node.power_off();
    node.power_on();
    node.must("rm -r etc var host bin; : >log");
}

fn logs(node: &Node, text: &str) {
    eventually(&format!("{} logs {text:?}", node.name), || node.log().contains(text));
}

#[test]
fn the_first_machine_returns_as_a_worker_after_it_lost_its_disk() {
    let Some(lab) = Lab::new() else { return };
    let nodes: [Node; 4] = std::array::from_fn(|_| lab.node());
    let settings = settings(&nodes[..3], 3, 3600);
    let [first, second, third, unlisted] = &nodes;
    [unlisted, second, first].iter().for_each(|node| boot_with(node, &settings));
    logs(first, &format!("waiting for {}", third.address));
    boot_with(third, &settings);

    logs(first, "is in cluster home");
    first.power_off();
    first.power_on();
    boot(first);
    third.wait_for(ROLES, "Ready manager\nReady manager\nReady manager\nReady worker");
    let voters = format!(
        "set -a; . /etc/environment; {} member list | grep -c 'false$'",
        swarm_tests::built("kvctl").display()
    );
    third.wait_for(&voters, "3");
    // Raft starts to count a new voter shortly after the member list shows it.
    unlisted.wait_for("grep -o :2379 /etc/fleet/fleet.conf | wc -l", "3");
    for manager in [first, second, third] {
        manager.must(&format!("docker node update --label-add written=yes {}", manager.id()));
    }

    replace_disk(first);
    [second, third].iter().for_each(|node| node.disconnect());
    boot_with(first, &settings);
    logs(first, &format!("waiting for {}", second.address));
    [second, third].iter().for_each(|node| node.reconnect());
    third.wait_for(ROLES, "Down manager\nReady manager\nReady manager\nReady worker\nReady worker");
    for worker in [first, unlisted] {
        worker.must("test ! -e /var/lib/fleet/tls/ca-key.pem");
    }
}

#[test]
fn the_cluster_refuses_a_wrong_and_an_expired_secret() {
    let Some(lab) = Lab::new() else { return };
    let nodes: [Node; 2] = std::array::from_fn(|_| lab.node());
    let [manager, other] = &nodes;
    let mut shared = settings(&nodes, 1, 30);
    boot_with(manager, &shared);
    manager.wait_for(ROLES, "Ready manager");

    let mut wrong = settings(&nodes, 1, 3600);
    boot_with(other, &wrong);
    logs(other, "waiting for the first machine");
    replace_disk(other);
    wrong.authority = Some(manager.must("sha256sum /var/lib/fleet/tls/ca.pem | cut -c1-64"));
    boot_with(other, &wrong);
    logs(other, "the join token is wrong");

    eventually("the secret expires", || shared.is_expired());
    replace_disk(other);
    shared.expires += 3600;
    boot_with(other, &shared);
    logs(other, "the join token expired");

    replace_disk(other);
    let token: fleet_join::JoinToken = manager.must("fleetctl token --rotate worker").parse().unwrap();
    let mut renewed = wrong;
    renewed.secret = token.secret.0;
    boot_with(other, &renewed);
    manager.wait_for(ROLES, "Ready manager\nReady worker");
}

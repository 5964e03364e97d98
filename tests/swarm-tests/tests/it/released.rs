//! Tests that a swarm's data from an earlier release loads completely, and that the swarm's tasks run again.

use serde_json::Value;
use swarm_tests::{Lab, Node};
use test_kit::released;

#[test]
fn the_swarm_of_8b7df3c8_opens_whole_and_its_tasks_run_again() {
    opens_whole("8b7df3c8");
}

#[test]
fn the_swarm_of_b5a5d753_opens_whole_and_its_tasks_run_again() {
    opens_whole("b5a5d753");
}

#[test]
fn the_swarm_of_25b80520_opens_whole_and_its_tasks_run_again() {
    opens_whole("25b80520");
}

#[test]
fn the_swarm_of_2ee22a2e_opens_whole_and_its_tasks_run_again() {
    opens_whole("2ee22a2e");
}

fn opens_whole(release: &str) {
    let Some(lab) = Lab::new() else { return };
    let expected = std::fs::read(released::file(release, "swarm.expected.json")).unwrap();
    let expected: Value = serde_json::from_slice(&expected).unwrap();
    let node = lab.node();
    node.stop_engine();
    node.must(&format!(
        "rm -r root && tar --xattrs --xattrs-include='*' --numeric-owner --zstd -xpf '{}' && \
         mv data root && cp \"$(command -v busybox)\" root/image/l/0/bin/ && \
         mount -t tmpfs opt /opt && ln -s $PWD/root /opt/data && hostname {} && ip address add {}/24 dev eth0",
        released::file(release, "swarm.tar.zst").display(),
        expected["hostname"],
        expected["address"],
    ));
    node.start_engine();

    let running = "docker ps --format '{{.Label \"com.docker.swarm.service.name\"}}' | sort | xargs";
    node.wait_for(running, "agent scaled web web");
    let seen = &expected["seen"];
    assert_contains(&get(&node, "swarm"), &seen["swarm"], "swarm");
    for kind in ["services", "secrets", "configs", "networks"] {
        for (name, recorded) in seen[kind].as_object().unwrap() {
            assert_contains(&get(&node, &format!("{kind}/{name}")), recorded, name);
        }
    }
    for (id, recorded) in seen["nodes"].as_object().unwrap() {
        let found = get(&node, &format!("nodes/{id}"));
        assert_eq!((&found["CreatedAt"], &found["Spec"]), (&recorded["created"], &recorded["spec"]));
    }
    let autoscalers =
        node.must("curl -fsS --unix-socket /run/docker/swarm/fleet.sock http://fleet/fleet/v1/autoscale");
    let autoscalers: Value = serde_json::from_str(&autoscalers).unwrap();
    assert_eq!(autoscalers["autoscalers"][0]["policy"], expected["policies"]["scaled"]);

    std::fs::write(node.dir().join("script"), expected["inside"]["ask"].as_str().unwrap()).unwrap();
    let in_a_task = "docker exec -i $(docker ps -q -f name=web | head -1) sh <script";
    node.wait_for(in_a_task, expected["inside"]["told"].as_str().unwrap().trim_end());
    node.must("docker service rollback -d web");
    node.wait_for(in_a_task, expected["rolled back"].as_str().unwrap().trim_end());
}

fn get(node: &Node, path: &str) -> Value {
    serde_json::from_str(&node.must(&format!("curl -fsS --unix-socket sock http://engine/{path}"))).unwrap()
}

/// Asserts that `found` contains all of `recorded`. A later release may add fields.
fn assert_contains(found: &Value, recorded: &Value, path: &str) {
    let Some(fields) = recorded.as_object() else { return assert_eq!(found, recorded, "{path}") };
    fields.iter().for_each(|(key, value)| assert_contains(&found[key], value, &format!("{path}.{key}")));
}

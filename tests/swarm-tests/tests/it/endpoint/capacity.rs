//! Plain containers, tasks and units share one machine's capacity.

use swarm_tests::{Lab, eventually};

use super::{Client, IDLE};

#[test]
fn containers_tasks_and_units_compete_for_the_same_memory() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let client = Client::new(&node, &node);
    client.set("timeout", "60s");
    client.wait_until_healthy(1);
    // In MiB. Two shares fit the machine, and three do not.
    let share = (node.must("docker info -f '{{.MemTotal}}'").parse::<u64>().unwrap() >> 20) * 2 / 5;
    let fleet = |options: &str, path: &str| {
        let socket = "--unix-socket /run/docker/swarm/fleet.sock -H 'Content-Type: application/json'";
        node.must(&format!("curl -s {socket} {options} http://localhost/fleet/v1/{path}"))
    };
    let why = |name: &str, reason: &str| {
        eventually(reason, || fleet("", &format!("why/{name}.service")).contains(reason));
    };
    let service = |name: &str, mebibytes: u64| {
        node.must(&format!(
            "docker service create -d --no-resolve-image --name {name} --reserve-memory {mebibytes}m {IDLE}"
        ));
    };

    // A service that fits nowhere shows how much is free.
    service("probe", 3 * share);
    let free = || {
        let explanation = fleet("", "why/probe.service");
        let before = explanation.split_once(" MiB unreserved")?.0;
        before.rsplit(' ').next()?.parse::<u64>().ok()
    };
    eventually("the probe is pending", || free().is_some());
    let total = free().unwrap();
    let wait_until_free = |mebibytes: u64| {
        eventually(&format!("{mebibytes} MiB are free"), || free() == Some(mebibytes));
    };

    // Only containers that the endpoint placed count, because a container such as `direct` could belong to a unit.
    node.must(&format!("docker create --name direct -m 7m {IDLE}"));
    client.must(&format!("docker run -d --name ant -m {share}m {IDLE}"));
    wait_until_free(total - share);
    node.must("docker rm direct");

    // The endpoint does not count its own container twice.
    client.must(&format!("docker create --name bee -m {share}m {IDLE}"));
    wait_until_free(total - 2 * share);

    service("web", share);
    why("web.1", "insufficient resources on 1 node");
    let option = serde_json::json!({ "section": "X-Fleet", "name": "Memory", "value": format!("{share}M") });
    let unit = serde_json::json!({ "desiredState": "loaded", "options": [option] });
    assert_eq!(fleet(&format!("-X PUT -d '{unit}'"), "units/db.service"), "");
    why("db", "1 lacks free memory");

    // Tasks are placed before units.
    client.must("docker rm bee");
    why("web", "1 of 1 tasks running");
    why("db", "1 lacks free memory");
    client.must("docker stop ant");
    why("db", "scheduled on");
    client.refuses(&format!("docker create -m {share}m busybox"), "no resources available");
}

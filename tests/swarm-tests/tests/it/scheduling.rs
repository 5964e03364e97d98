//! Tests scheduling in the real daemon: the capacity that units and tasks share, `why`, and an update that survives the
//! loss of the leader.

use swarm_tests::{Lab, Node, eventually};

const CREATE: &str = "docker service create -d --no-resolve-image --stop-signal KILL";

fn fleet(node: &Node, options: &str, path: &str) -> String {
    let socket = "--unix-socket /run/docker/swarm/fleet.sock -H 'Content-Type: application/json'";
    node.must(&format!("curl -s {socket} {options} http://localhost/fleet/v1/{path}"))
}

#[test]
fn units_and_tasks_compete_for_the_same_memory() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let most = node.must("docker info -f '{{.MemTotal}}'").parse::<u64>().unwrap() / 3 * 2;
    let why = |name: &str, reason: &str| {
        eventually(reason, || fleet(&node, "", &format!("why/{name}.service")).contains(reason))
    };
    node.must(&format!("{CREATE} --name web --reserve-memory {most} busybox sleep 999"));
    why("web", "web.1: running on node1");

    let option =
        serde_json::json!({ "section": "X-Fleet", "name": "Memory", "value": format!("{}M", most >> 20) });
    let unit = serde_json::json!({ "desiredState": "loaded", "options": [option] });
    assert_eq!(fleet(&node, &format!("-X PUT -d '{unit}'"), "units/db.service"), "");
    why("db", "1 lacks free memory");
    node.must("docker service scale -d web=0");
    why("db", "scheduled on");
    node.must("docker service scale -d web=1");
    why("web.1", "MiB are needed");
    fleet(&node, "-X DELETE", "units/db.service");
    why("web", "1 of 1 tasks running");
}

#[test]
fn a_rolling_update_goes_on_after_its_leader_was_killed() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    let status = |field| format!("docker service inspect -f '{{{{.UpdateStatus.{field}}}}}' web");
    node.must(&format!(
        "{CREATE} --name web --replicas 3 --update-delay 1s --update-monitor 1s busybox sleep 999"
    ));
    node.wait_for("docker service ls --format '{{.Replicas}}'", "3/3");
    node.must("docker service update -d --container-label-add new=yes web");
    eventually("the update begins", || node.shell(&status("State")).status.success());
    let started = node.must(&status("StartedAt"));
    node.kill("fleetd");
    node.wait_for(&status("State"), "completed");
    assert_eq!(node.must(&status("StartedAt")), started);
    node.wait_for(r#"docker ps --format '{{.Label "new"}}' | xargs"#, "yes yes yes");
}

#[test]
fn a_node_without_its_engine_keeps_its_tasks_and_gets_no_more() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    let status = "docker node inspect -f '{{.Status.State}} {{.Status.Message}}' node2";
    manager.must(&format!("{CREATE} --name web --replicas 2 busybox sleep 999"));
    manager.wait_for("docker service ls --format '{{.Replicas}}'", "2/2");
    let task = worker.must("docker ps -q");
    worker.kill_engine();
    manager.wait_for(status, "unknown the engine does not answer");
    manager.must("docker service scale -d web=4");
    manager.wait_for("docker ps -q | wc -l", "3");
    worker.start_engine();
    manager.wait_for(status, "ready");
    assert_eq!(worker.must("docker ps -q"), task);
}

//! Tests a swarm against a matrix of faults. After each fault a checker compares the swarm's tasks with the containers
//! of all nodes. `SWARM_FAILURE_ROUNDS` sets how many times the matrix runs.

use std::time::Duration;

use swarm_tests::{Lab, Node, eventually};
use test_kit::equal;

const CONTAINERS: &str = "docker ps --format '{{.Names}}'";
const TASKS: &str = "docker service ps web --no-trunc -f desired-state=running --format '{{.Name}}.{{.ID}}'";
/// The length of an outage: longer than it takes to declare a node lost.
const OUTAGE: Duration = Duration::from_secs(9);

fn start_web(manager: &Node) {
    manager.must(
        "docker service create -d --name web --replicas 3 -p 8080:80 --no-resolve-image --stop-grace-period 0s \
         --restart-delay 0s busybox httpd -f -h /etc",
    );
}

fn lines(nodes: &[&Node], command: &str) -> Vec<String> {
    let output: Vec<u8> = nodes.iter().flat_map(|node| node.shell(command).stdout).collect();
    let mut lines: Vec<_> = String::from_utf8_lossy(&output).lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Waits until each of the three slots has exactly one container on these nodes, and that container belongs to the task
/// that the swarm lists.
#[track_caller]
fn converged(nodes: &[&Node]) -> Vec<String> {
    nodes[0].wait_for("docker node ls | grep -c Ready", &nodes.len().to_string());
    let mut running = Vec::new();
    eventually("no task is lost and none runs twice", || {
        running = lines(nodes, CONTAINERS);
        running.iter().map(|name| &name[..5]).eq(["web.1", "web.2", "web.3"])
            && running == lines(&nodes[..1], TASKS)
    });
    eventually("the port serves on every node", || nodes.iter().copied().all(serves));
    running
}

fn serves(node: &Node) -> bool {
    node.shell(&format!("for i in 1 2 3; do curl -fsm 5 {}:8080/hostname || exit; done", node.address))
        .status
        .success()
}

#[test]
fn no_fault_loses_or_duplicates_a_task() {
    let Some(lab) = Lab::new() else { return };
    let nodes: [Node; 3] = lab.swarm_with_managers(3);
    start_web(&nodes[0]);
    for round in 0..std::env::var("SWARM_FAILURE_ROUNDS").map_or(1, |it| it.parse().expect("a number")) {
        let all @ [a, b, c] = [0, 1, 2].map(|index| &nodes[(index + round) % 3]);
        let before = converged(&all);

        a.kill_engine();
        b.kill("fleetd");
        std::thread::sleep(OUTAGE);
        assert!(serves(a));
        a.start_engine();
        assert_eq!(converged(&all), before, "a killed engine or fleetd replaces no task");

        a.kill_daemons();
        b.kill_daemons();
        std::thread::sleep(OUTAGE / 2);
        c.refuses("docker service scale -d web=1", "does not have a leader");
        assert!(all.into_iter().all(serves));
        a.start_engine();
        b.start_engine();
        assert_eq!(converged(&all), before, "a lost quorum replaces no task");

        let (fail, recover): (fn(&Node), fn(&Node)) = if round % 2 == 0 {
            (Node::disconnect, Node::reconnect)
        } else {
            (Node::power_off, Node::power_on)
        };
        fail(a);
        let moved = eventually("its tasks run elsewhere", || equal!(lines(&[b, c], CONTAINERS).len(), 3));
        println!("round {round}: tasks of the lost node ran elsewhere after {moved:.1?}");
        let after = converged(&[b, c]);
        recover(a);
        assert_eq!(converged(&all), after, "a node that returns gives up its old tasks");
    }
}

#[test]
fn the_last_manager_forces_a_new_cluster() {
    let Some(lab) = Lab::new() else { return };
    let [lost, survivor, worker] = lab.swarm_with_managers(2);
    start_web(&lost);
    converged(&[&lost, &survivor, &worker]);
    lost.power_off();
    worker.refuses("docker swarm init --force-new-cluster", "not a swarm manager");
    survivor.must("docker swarm init --force-new-cluster");
    converged(&[&survivor, &worker]);
    survivor.must("docker node rm node1");
}

#[test]
fn a_slow_store_delays_commands_and_loses_nothing() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    node.stop_engine();
    node.start_engine_with("FLEET_AGENT_TTL=30s FLEET_ETCD_REQUEST_TIMEOUT=15s");
    node.init();
    node.must("docker network create -d overlay shop");
    start_web(&node);
    let before = converged(&[&node]);

    let kvd = node.pids("kvd").join(" ");
    node.must(&format!("kill -STOP {kvd}"));
    std::thread::scope(|scope| {
        scope.spawn(|| node.must(&format!("sleep {}; kill -CONT {kvd}", OUTAGE.as_secs())));
        assert_eq!(node.must("docker network ls -f name=shop --format '{{.Name}}'"), "shop");
    });
    assert_eq!(converged(&[&node]), before);
    assert!(!node.log().contains("machine lost its lease"), "{}", node.log());

    // With the default timeouts, a change would fail after 20 s.
    node.must(&format!("kill -STOP {kvd}"));
    std::thread::scope(|scope| {
        scope.spawn(|| node.must(&format!("sleep 25; kill -CONT {kvd}")));
        node.must("docker service update -d --label-add stalled=yes web");
    });
    assert_eq!(node.must("docker service inspect --format '{{.Spec.Labels.stalled}}' web"), "yes");
}

#[test]
fn a_manager_without_a_quorum_serves_its_local_networks() {
    let Some(lab) = Lab::new() else { return };
    let [lost, survivor] = lab.swarm_with_managers(2);
    lost.power_off();
    survivor.must("docker network create own; docker network inspect own");
    assert_eq!(survivor.must("timeout 18 docker network ls -f name=own --format '{{.Name}}'"), "own");
}

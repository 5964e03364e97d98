//! Tests what an idle cluster asks of its store, and the setting that lengthens its timeouts.

use std::thread::sleep;
use std::time::Duration;

use swarm_tests::machines::{boot, provision};
use swarm_tests::{Lab, Node};

const KVCTL: &str = "set -a; . /etc/environment; etcdctl";
const READY: &str = "docker node ls | grep -c Ready";
const CONTAINERS: &str = "docker ps -q";

/// Starts three managers and a worker, each with one task.
fn cluster(lab: &Lab) -> [Node; 4] {
    let nodes: [Node; 4] = std::array::from_fn(|_| lab.node());
    provision(&nodes, 3);
    nodes.iter().for_each(boot);
    nodes[0].wait_for(READY, "4");
    nodes[0].must("docker service create -d --mode global --no-resolve-image busybox sleep 9999");
    nodes[0].wait_for("docker service ls --format '{{.Replicas}}'", "4/4");
    nodes
}

/// Waits until the store has exactly the leases with these TTLs.
#[track_caller]
fn wait_for_leases(manager: &Node, ttls: &str) {
    let list = format!(
        "for id in $({KVCTL} lease list | tail -n +2); do {KVCTL} lease timetolive $id; done | \
         grep -o 'TTL([0-9]*' | tr -dc '0-9\\n' | sort -n | xargs"
    );
    manager.wait_for(&list, ttls);
}

/// Returns the sum of a counter of the managers' members of the store.
fn counter(managers: &[Node], name: &str) -> u64 {
    let read = format!(
        "cd /var/lib/fleet/tls; curl -fsS --cacert ca.pem --cert cert.pem --key key.pem https://127.0.0.1:2379/metrics | \
         grep '^{name} ' | cut -d' ' -f2"
    );
    managers.iter().map(|node| node.must(&read).parse::<u64>().expect("the metric exists")).sum()
}

#[test]
fn an_idle_cluster_has_a_lease_for_each_machine_and_writes_nothing_and_reads_little() {
    let Some(lab) = Lab::new() else { return };
    let nodes = cluster(&lab);
    // The scheduler's leader has the short lease.
    wait_for_leases(&nodes[0], "3 5 5 5 5");
    sleep(Duration::from_secs(75));
    let counters = || {
        ["etcd_disk_wal_fsync_duration_seconds_count", "etcd_mvcc_range_total"]
            .map(|it| counter(&nodes[..3], it))
    };
    let before = counters();
    sleep(Duration::from_secs(60));
    let after = counters();
    let [syncs, reads] = [0, 1].map(|index| after[index] - before[index]);
    println!("in a minute: {syncs} syncs, {reads} reads");
    assert_eq!(syncs, 0);
    // What remains is the membership pass, about once a minute, and each manager's `docker info`, twice a minute.
    assert!(reads <= 120, "{reads} reads");
}

#[test]
fn the_heartbeat_period_lengthens_every_lease_and_stops_no_task() {
    let Some(lab) = Lab::new() else { return };
    let nodes = cluster(&lab);
    let [manager, .., worker] = &nodes;
    let containers = || nodes.each_ref().map(|node| node.must(CONTAINERS));
    let before = containers();
    manager.must("docker swarm update --dispatcher-heartbeat 30s");
    wait_for_leases(manager, "3 30 30 30 30");

    let fleetd = worker.pids("fleetd").join(" ");
    worker.must(&format!("kill -STOP {fleetd}; sleep 12"));
    assert_eq!(manager.must("fleetctl list-machines --no-legend | wc -l"), "4");
    worker.must(&format!("kill -CONT {fleetd}"));

    manager.must("docker swarm update --dispatcher-heartbeat 1h");
    wait_for_leases(manager, "3 60 60 60 60");
    manager.must("docker swarm update --dispatcher-heartbeat 1s");
    wait_for_leases(manager, "3 5 5 5 5");
    assert_eq!(containers(), before);
    worker.power_off();
    manager.wait_for(READY, "3");
}

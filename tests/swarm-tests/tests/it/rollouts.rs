//! Tests `fleetctl update` on the machines of a cluster, with real processes.

use swarm_tests::{Lab, Node, machines};

fn write_version(node: &Node, command: &str) {
    let text =
        format!("[Service]\nExecStart={command}\n[X-Fleet]\nMachineID={}\n", node.must("cat etc/machine-id"));
    std::fs::write(node.dir().join("w@.service"), text).unwrap();
}

#[test]
fn an_update_outlives_its_client_and_a_power_cut_of_the_manager() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = machines::cluster(&lab);
    let running = |seconds: u32| format!("pgrep -cfx '/bin/sleep {seconds}'");
    write_version(&worker, "/bin/sleep 901");
    worker.must("fleetctl submit w@.service && fleetctl start w@1 w@2 w@3 w@4");

    write_version(&worker, "/bin/sleep 902");
    worker.must(&format!(
        "fleetctl update w@.service & until {}; do sleep 0.1; done; kill -9 $!",
        running(902)
    ));
    manager.power_off();
    assert_ne!(worker.must(&running(902)), "4");
    manager.power_on();
    machines::boot(&manager);
    worker.wait_for(&running(902), "4");
    manager.must("fleetctl update w@");

    for command in ["/bin/false", "/bin/true"] {
        write_version(&worker, command);
        worker.refuses("fleetctl update w@.service", "3 instances still have the old text");
    }
    manager.must("fleetctl update --rollback w@");
    assert_eq!(worker.must(&running(902)), "4");

    // A worker cannot use a rollout to get around the rule that it may not change units once the cluster has a secret.
    manager.must("echo x | docker secret create password -");
    worker.refuses("fleetctl update w@.service", "workers may not change units");
    assert!(manager.must("fleetctl cat w@").contains("sleep 902"));
}

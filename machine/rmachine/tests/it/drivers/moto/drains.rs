//! Tests that upgrades and removals wait for the cluster's restart lock, and move a machine's tasks away first.

use super::IMPORT_BUSYBOX;
use super::rig::Cloud;

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn every_kind_of_machine_is_drained_under_the_lock() {
    let Some(cloud) = Cloud::start() else { return };
    // The workers' names sort first, so their fleetd is asked first.
    cloud.ok(&format!(
        "rmachine create -d amazonec2 --amazonec2-ami {} --engine-opt cgroup-parent={} --cluster prod --managers 1 z v w",
        cloud.image(),
        cloud.cgroup()
    ));
    cloud.ok(&format!("for name in v w; do rmachine ssh $name '{IMPORT_BUSYBOX}'; done"));
    cloud.eventually("test $(rmachine ssh z docker node ls | grep -c Ready) = 3");
    cloud.ok("rmachine ssh z docker service create -d --no-resolve-image --name web --replicas 2 \
         --constraint node.role==worker --stop-grace-period 1s --restart-delay 0s box busybox sleep 900");
    cloud.eventually(&format!("test \"{NODES}\" = 'v w'"));

    // Daemons that are up to date do not restart, so nothing moves.
    cloud.prints("rmachine upgrade w", "has these daemons already");
    assert_idle(&cloud, "v w");

    cloud.ok("(cat $RMACHINE_HOSTBOX; echo) > newer; printf '#!/bin/sh\\nexit 1\\n' > broken");
    let output = after_the_lock(&cloud, "RMACHINE_HOSTBOX=newer rmachine upgrade w");
    assert!(output.contains("runs the new daemons"), "{output}");
    assert_idle(&cloud, "v v");

    cloud.prints("! RMACHINE_HOSTBOX=broken rmachine upgrade v", "runs its old daemons again");
    assert_idle(&cloud, "w w");

    // An interrupted upgrade has left `w` with the lock, for which `v` would wait.
    let id = cloud.ok("rmachine inspect -f {{.Id}} w | tr -d -");
    cloud.eventually(&fleet_lock("pre-reboot", &id));
    cloud.ok("RMACHINE_HOSTBOX=newer timeout 100 rmachine upgrade v w");
    assert_idle(&cloud, "w w");

    pretend_to_be_diskless(&cloud, "w");
    let output = after_the_lock(&cloud, "rmachine upgrade w");
    assert!(output.contains("restarting into the image"), "{output}");
    assert_idle(&cloud, "v v");

    let output = after_the_lock(&cloud, "rmachine rm -y v");
    assert!(output.contains("it still runs web") && !output.contains("warning"), "{output}");
    cloud.eventually(&format!("test \"{NODES}\" = 'w w'"));
    assert_idle(&cloud, "w w");
}

/// Expands to the sorted names of the machines that run the service's tasks.
const NODES: &str = "$(rmachine ssh z docker service ps -f desired-state=running --format {{.Node}}:{{.CurrentState}} web \
    | sed -n 's/:Running.*//p' | sort | xargs)";

/// Lets a host pass for a computer that has booted our image from the network. The rig cannot restart a host, so its boot
/// id changes with every read instead.
fn pretend_to_be_diskless(cloud: &Cloud, name: &str) {
    cloud.ok(&format!(
        r#"touch .rmachine/machines/{name}/hostos
        printf '#!/bin/sh\ntest "$*" = "is-active docker.service" || exec /usr/bin/systemctl "$@"\n' |
            rmachine ssh {name} 'sudo tee /usr/sbin/systemctl && sudo chmod +x /usr/sbin/systemctl'
        rmachine ssh {name} 'cd /proc/sys/kernel/random && sudo mount --bind uuid boot_id'"#
    ));
}

/// Returns the command that sends a request of the FleetLock protocol for the client `id`.
fn fleet_lock(request: &str, id: &str) -> String {
    format!(
        r#"cd ~/.rmachine/clusters/prod; curl -sSfk --cert cert.pem --key key.pem -H 'fleet-lock-protocol: true' \
        -d '{{"client_params":{{"id":"{id}","group":"default"}}}}' https://$(rmachine ip z):49153/fleet/v1/updates/v1/{request}"#
    )
}

/// Starts a command while another client holds the lock, checks that it waits, and returns its output.
fn after_the_lock(cloud: &Cloud, command: &str) -> String {
    let before = cloud.ok(&format!("echo {NODES}"));
    cloud.ok(&fleet_lock("pre-reboot", "other"));
    cloud.ok(&format!("rm -f code; (set +e; {command}; echo $? > code) > log 2>&1 &"));
    cloud.eventually("test -s code || grep 'the restart lock is held by other' log");
    assert_eq!(cloud.ok(&format!("test ! -e code; echo {NODES}")), before);
    cloud.ok(&fleet_lock("steady-state", "other"));
    cloud.eventually("test -s code || ! tail -n 1 log");
    cloud.ok("cat log; exit $(cat code)")
}

/// Checks where the tasks run, that no machine is drained, and that the lock is free.
#[track_caller]
fn assert_idle(cloud: &Cloud, nodes: &str) {
    assert_eq!(cloud.ok(&format!("echo {NODES}")), nodes);
    assert!(
        !cloud.ok("rmachine status --cluster prod --format json || true").contains(r#""Draining": true"#)
    );
    cloud.ok(&format!("{}; {}", fleet_lock("pre-reboot", "other"), fleet_lock("steady-state", "other")));
}

//! Tests that upgrades and removals wait for the cluster's restart lock, and move a machine's tasks away first,
//! and that a cluster performs an upgrade by itself.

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
    assert!(output.contains("runs version"), "{output}");
    assert_idle(&cloud, "v v");

    let output = after_the_lock(&cloud, "rmachine rm -y v");
    assert!(output.contains("`v` still runs web") && !output.contains("warning"), "{output}");
    cloud.eventually(&format!("test \"{NODES}\" = 'w w'"));
    assert_idle(&cloud, "w w");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn plans_name_what_moves_and_a_machine_is_drained_before_it_goes_down() {
    let Some(cloud) = Cloud::start() else { return };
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

    cloud.ok("rmachine cluster backup prod prod.db; rmachine kvctl put key later; (cat $RMACHINE_HOSTBOX; echo) > newer");
    let drain = "drain: `w` first hands over what can run elsewhere, of web";
    for (command, expected) in [
        ("rm -y w", drain),
        ("cluster leave -y w", drain),
        ("restart w", drain),
        ("upgrade w", drain),
        ("stop w", "billed: the disk of `w` still costs money"),
        ("kill w", "stops: web"),
        ("stop z", "stops: the store of `prod`"),
        ("cluster stop prod", "About to stop v, w, z"),
        ("cluster restore -f prod prod.db", "are set back to"),
        ("cluster rotate -f prod", "locks out all other workstations"),
        ("cluster rm -f prod", "w is deleted with its data (amazonec2)"),
    ] {
        cloud.prints(&format!("RMACHINE_HOSTBOX=newer rmachine {command} --dry-run"), expected);
    }
    assert_eq!(
        cloud.ok("rmachine status --cluster prod >&2; rmachine kvctl get key --print-value-only"),
        "later"
    );
    assert_idle(&cloud, "v w");

    // Neither command returns before the tasks run elsewhere.
    cloud.ok("rmachine restart w");
    assert_idle(&cloud, "v v");
    cloud.ok("rmachine stop v");
    assert_idle(&cloud, "w w");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_cluster_finishes_an_upgrade_whose_workstation_is_gone() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    cloud.ok(&format!(
        "rmachine create -d hetzner --hetzner-ssh-user ubuntu --engine-opt cgroup-parent={} --cluster prod --managers 3 a b c w
        rmachine -s second cluster login $(rmachine cluster user add prod ops --role admin)
        rmachine -s reader cluster login $(rmachine cluster user add prod kim --role read)
        (cat $RMACHINE_HOSTBOX; echo) > newer",
        cloud.cgroup()
    ));
    // The engine of this release does not start on `b`.
    cloud.ok(r#"sed '1a test "${0##*/} $(hostname)" = "engined b" && exit 1' $RMACHINE_HOSTBOX > picky
        cp -r .rmachine/clusters/prod keys"#);
    cloud.eventually("rmachine -s second status --cluster prod");
    let with = |program: &str| {
        cloud.ok(&format!(
            "for name in a b c w; do
                if rmachine -s second ssh $name cat /opt/rmachine/bin/hostbox | cmp -s - {program}; then echo $name; fi
            done | xargs"
        ))
    };

    cloud.ok("RMACHINE_HOSTBOX=picky rmachine upgrade a b c w > log 2>&1 &
        timeout 100 sh -c 'until grep -q \"has the upgrade\" log; do sleep 0.05; done' || ! cat log
        kill -9 $!; rm -r .rmachine");
    cloud.prints(
        "! rmachine -s second status --cluster prod",
        "`rmachine upgrade --watch --cluster prod` follows it",
    );
    cloud.prints(
        "! rmachine -s second upgrade --watch prod",
        "machine `b` has failed: the host runs its old daemons",
    );
    assert_eq!(with("picky"), "a");
    cloud.prints(
        "! rmachine -s second status --cluster prod",
        "--continue --cluster prod` goes on with `c`, `w`",
    );
    cloud.prints("! rmachine -s reader upgrade --continue prod", "needs the role `admin`");
    cloud.ok("rmachine -s second upgrade --continue prod");
    assert_eq!(with("picky"), "a c w");
    cloud.ok("rmachine -s second status --cluster prod");

    // A cancellation ends the wait for the lock, and the command that began the upgrade.
    let lock = |request: &str| {
        cloud.ok(&fleet_lock(request, "other")
            .replace("~/.rmachine/clusters/prod", "keys")
            .replace("rmachine ip z", "rmachine -s ~/second ip a"))
    };
    lock("pre-reboot");
    cloud.ok("(set +e; RMACHINE_HOSTBOX=newer rmachine -s second upgrade w a; echo $? > code) > log 2>&1 &");
    cloud.eventually("grep 'the restart lock is held by other' log");
    cloud.ok("rmachine -s second upgrade --cancel prod");
    cloud.eventually("grep -x 1 code && grep 'has ended without `w`, `a`' log");
    lock("steady-state");
    assert_eq!(with("newer"), "");
    cloud.ok("rmachine -s second status --cluster prod");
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

//! Tests that machines resynchronise after the store is restored from a backup. If a machine cannot resynchronise,
//! `/health` must explain why.

use std::process::Command;
use std::time::Duration;

use fleet_testbed::{Network, call, command_behind, eventually};
use kv_client::{Client, Config};
use test_kit::equal;

use crate::world::{Machine, PLAIN, World};

const LIMIT: Duration = Duration::from_secs(40);

/// Waits until `/health` reports exactly these kinds of problems, and returns its reason.
fn until_problems(machine: &Machine, kinds: &[&str]) -> String {
    let mut reason = String::new();
    eventually(&format!("the problems are {kinds:?}"), LIMIT, || {
        let answer = call(&machine.socket(), "GET", "/health", &[], "");
        let health = answer.json();
        let found: Vec<_> =
            health["problems"].as_array().expect("a list").iter().map(|it| &it["kind"]).collect();
        assert_eq!(answer.status, if found.is_empty() { 200 } else { 503 });
        reason = health["reason"].to_string();
        found.len() == kinds.len() && found.iter().zip(kinds).all(|(found, kind)| found == kind)
    });
    reason
}

#[test]
fn machines_follow_a_restored_store_whose_revision_has_caught_up() {
    // The leases outlive the outage, so only the watches can notice it.
    let Some(mut world) = World::start_with(2, |_, _| vec!["agent_ttl=120s".into()]) else { return };
    let global = format!("{PLAIN}[X-Fleet]\nGlobal=true\n");
    world.put("kept.service", &global, "launched");
    eventually("it runs", LIMIT, || {
        ["m1", "m2"].iter().all(|it| world.state_is("kept.service", it, "active"))
    });
    world.etcd.restart_after("cp -a data backup");
    world.set_target("kept.service", "inactive");
    world.put("lost.service", &global, "launched");
    eventually("both obey", LIMIT, || {
        world.runners("lost.service") == [0, 1] && world.runners("kept.service").is_empty()
    });

    world.machines[1].pause();
    world.etcd.restart_after("rm -r data; mv backup data");
    (0..30).for_each(|number| world.put(&format!("filler{number}.service"), PLAIN, "inactive"));
    world.machines[1].resume();
    eventually("both run what the backup says", LIMIT, || {
        world.runners("kept.service") == [0, 1] && world.runners("lost.service").is_empty()
    });
    world.put("after.service", PLAIN, "launched");
    eventually("the scheduler works", LIMIT, || equal!(world.runners("after.service").len(), 1));
    eventually("the states are those of now", LIMIT, || {
        world.get("/state")["states"].as_array().is_some_and(|all| all.len() == 3)
    });
    until_problems(&world.machines[1], &[]);
}

/// Simulates the restore of a snapshot that was taken after a machine got a new lease, but before the machine
/// registered under that lease.
#[test]
fn a_machine_registers_again_when_the_restored_record_has_its_former_lease() {
    let Some(mut world) = World::start_with(1, |_, _| vec!["agent_ttl=120s".into()]) else { return };
    world.put("a.service", PLAIN, "launched");
    eventually("it runs", LIMIT, || world.state_is("a.service", "m1", "active"));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _context = runtime.enter();
    let client = Client::new(Config::new([world.etcd.endpoint()])).expect("an endpoint");
    let stored = || runtime.block_on(client.get("/_coreos.com/fleet/machine/m1")).ok().flatten();
    let own = stored().expect("it is registered");
    let former = runtime.block_on(client.lease_grant(Duration::from_secs(120), 0)).expect("a lease");
    runtime.block_on(client.put_leased(own.key, own.value, former.id)).expect("a write");

    world.etcd.restart_after("true");
    eventually("the record has the live lease", LIMIT, || {
        equal!(stored().map(|it| it.lease), Some(own.lease))
    });
}

#[test]
fn health_names_a_full_disk_a_lost_address_and_a_lost_store_until_they_are_mended() {
    let Some(network) = Network::start(1) else { return };
    let Some(etcd) = fleet_testbed::Etcd::start_at(Network::HUB, &network.behind_hub()) else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let address = Network::address(1);
    let disk = dir.path().display().to_string();
    // `ip netns exec` gives the daemon a mount namespace of its own.
    let script = format!("mount -t tmpfs -o size=1m none {disk}; echo $$ > {disk}.pid; exec \"$@\"");
    let behind = [network.behind(1), ["sh", "-ec", &script, "sh"].map(str::to_owned).into()].concat();
    let settings = vec![format!("public_ip={address}"), format!("units_directory={disk}")];
    let Some(world) = World::start_in(etcd, 1, |_| behind.clone(), |_, _| settings.clone()) else { return };
    let pid = std::fs::read_to_string(format!("{disk}.pid")).expect("its process id");
    std::fs::remove_file(format!("{disk}.pid")).expect("removes");
    let machine = &world.machines[0];
    let filler = format!("/proc/{}/root{disk}/filler", pid.trim());
    until_problems(machine, &[]);

    std::fs::write(&filler, vec![1; 2 << 20]).expect_err("the disk is smaller");
    assert!(until_problems(machine, &["disk"]).contains(&format!("the disk of {disk} is full")));
    std::fs::remove_file(&filler).expect("removes");

    let change = |verb: &str| {
        let mut ip: Command = command_behind(&network.behind(1), "ip");
        ip.args(["address", verb, &format!("{address}/24"), "dev", "eth0"]);
        assert!(ip.status().expect("ip runs").success());
    };
    change("delete");
    let reason = until_problems(machine, &["address", "lag"]);
    assert!(reason.contains(&address) && reason.contains("has not followed the store"), "{reason}");
    change("add");
    until_problems(machine, &[]);
}

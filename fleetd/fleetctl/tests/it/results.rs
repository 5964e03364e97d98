//! Tests that a command reports the failures that it causes, and that new content reaches instances one at a time.

use fleet_testbed::{OperationKind, eventually};
use test_kit::equal;

use crate::world::{ID, LIMIT, PLAIN, World};

const FAILS: &str = "[Service]\nExecStart=/bin/false\n";

#[test]
fn a_start_that_fails_is_a_failure() {
    let Some(world) = World::start() else { return };
    world.write("bad.service", FAILS);
    world.write("good.service", PLAIN);
    let started = world.run(&["start", "bad.service", "good.service"]);
    assert_eq!(started.code, Some(1), "{started:?}");
    assert!(started.out.ends_with("Unit good.service launched on 01234567.../10.0.0.1\n"), "{started:?}");
    let reason = "its process exited with status 1; see `fleetctl journal bad`";
    for said in [started.err, world.ok(&["why", "bad"])] {
        assert!(said.contains("bad.service failed on alpha ") && said.contains(reason), "{said}");
    }
    assert_eq!(world.ok(&["why", "good"]), "good.service: scheduled on alpha: 1 machine, 1 eligible\n");
    world.write("all.service", &format!("{PLAIN}[X-Fleet]\nGlobal=true\n"));
    world.ok(&["submit", "all.service"]);
    let counts = "1 machine, 1 eligible\n";
    let why = world.ok(&["why", "all"]);
    assert_eq!(why, format!("all.service: inactive, so it has no machine: {counts}"));
    world.ok(&["start", "all.service"]);
    let why = world.ok(&["why", "all"]);
    assert!(
        why.ends_with(&format!("all.service: global, on each machine that is eligible: {counts}")),
        "{why}"
    );
    // A unit that never signals readiness counts as launched, as in fleet, but `start` warns that it is not ready.
    world.write("never.service", "[Service]\nType=notify\nExecStart=/bin/sleep 99\n");
    let started = world.run(&["start", "--wait", "3", "never.service"]);
    assert_eq!(started.code, Some(0), "{started:?}");
    assert!(started.err.contains("has not said that it is ready"), "{started:?}");
    assert!(world.ok(&["why", "never"]).contains("never.service has been starting on alpha for "));
}

#[test]
fn a_state_is_one_entity_by_its_name() {
    let Some(world) = World::start() else { return };
    world.write("a.service", PLAIN);
    world.ok(&["start", "a.service"]);
    let socket = world.dir.path().join("fleet.sock");
    let get = |path: &str| {
        let answer = fleet_testbed::call(&socket, "GET", path, &[], "");
        (answer.status, answer.json())
    };
    let (status, state) = get("/fleet/v1/state/a.service");
    assert_eq!((status, &state["name"], &state["machineID"]), (200, &"a.service".into(), &ID.into()));
    assert_eq!(state["systemdActiveState"], "active");
    assert_eq!(get("/fleet/v1/state/none.service").0, 404);
    assert_eq!(get("/fleet/v1/state?unitName=a.service").1["states"][0], state);
}

#[test]
fn odd_lines_are_named_and_accepted() {
    let Some(world) = World::start() else { return };
    let text = "[Service]\r\nExecStart=/bin/sleep 9\r\nnonsense\r\nRestrat=always\r\n[X-Fleet]\r\nMachineMetadata=ip=\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(world.dir.path().join("odd.service"), utf16).expect("writes");
    for (subcommand, label) in [("verify", "warning"), ("start", "WARNING")] {
        let accepted = world.run(&[subcommand, "odd.service"]);
        assert_eq!(accepted.code, Some(0), "{accepted:?}");
        for warning in [
            "line 3: missing `=`, the line is ignored",
            "line 4: unknown setting Restrat, is it Restart?",
            "line 6: MachineMetadata `ip=` has no value and is ignored",
        ] {
            assert!(accepted.err.contains(&format!("{label}: odd.service: {warning}\n")), "{accepted:?}");
        }
    }
    assert!(world.ok(&["cat", "odd"]).starts_with("[Service]\nExecStart=/bin/sleep 9\nRestrat=always\n"));
}

#[test]
fn a_new_text_reaches_instances_one_after_another() {
    let Some(world) = World::start() else { return };
    let first = PLAIN;
    let second = PLAIN.replace("sleeps", "sleeps well");
    world.write("w@.service", first);
    world.ok(&["submit", "w@.service"]);
    world.ok(&["scale", "w@", "3"]);
    eventually("three run", LIMIT, || equal!(world.supervisor.running().len(), 3));
    let texts = || (1..=3).map(|it| world.ok(&["cat", &format!("w@{it}")])).collect::<Vec<_>>();

    world.write("w@.service", &second);
    let outdated = "3 instances still have the old text: w@1.service, w@2.service, w@3.service\n";
    for args in [&["submit", "--replace", "w@.service"][..], &["scale", "w@", "3"]] {
        let reported = world.run(args);
        assert!(reported.code == Some(0) && reported.err.contains(outdated), "{reported:?}");
    }
    let updated = world.ok(&["update", "w@.service"]);
    assert!(updated.ends_with("Unit w@3.service updated (3 of 3)\n"), "{updated}");
    assert_eq!(texts(), [second.as_str(); 3]);
    assert_eq!(world.supervisor.running().len(), 3);
    assert_eq!(world.ok(&["update", "w@"]), "w@.service: nothing to update\n");

    // The update stops at the first instance that fails.
    world.write("w@.service", FAILS);
    let failed = world.run(&["update", "w@.service"]);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    for part in ["error: w@1.service failed on alpha", "2 instances still have the old text", "--rollback"] {
        assert!(failed.err.contains(part), "{part}: {failed:?}");
    }
    assert_eq!(world.run(&["update", "w@.service"]).code, Some(1));
    assert_eq!(texts(), [FAILS, &second, &second]);
    let back = world.ok(&["update", "--rollback", "w@.service"]);
    assert!(back.ends_with("Unit w@1.service updated (1 of 1)\n"), "{back}");
    assert_eq!(texts(), [second.as_str(); 3]);
    eventually("all run again", LIMIT, || equal!(world.supervisor.running().len(), 3));
    let refused = world.run(&["update", "w@1"]);
    assert!(refused.code == Some(1) && refused.err.contains("is an instance of w@.service"), "{refused:?}");
}

#[test]
fn a_sidekick_returns_with_its_unit() {
    let Some(world) = World::start() else { return };
    let sidekick =
        "[Unit]\nBindsTo=web.service\n[Service]\nExecStart=/bin/sleep 99\n[X-Fleet]\nMachineOf=web.service\n";
    world.write("web.service", PLAIN);
    world.write("announce.service", sidekick);
    world.write("ended.service", &sidekick.replace("[Service]", "[Service]\nType=oneshot"));
    world.ok(&["start", "web", "announce", "ended"]);
    world.supervisor.fail("ended.service");
    eventually("its failure is known", LIMIT, || world.ok(&["list-units"]).contains("failed"));
    world.write("web.service", &PLAIN.replace("sleeps", "sleeps well"));
    let both = "announce.service web.service";
    for (command, expected) in [("update", both), ("restart", both), ("stop", ""), ("start", both)] {
        world.ok(&[command, "web.service"]);
        eventually(command, LIMIT, || equal!(Vec::from_iter(world.supervisor.running()).join(" "), expected));
    }
}

#[test]
fn every_restart_of_a_global_unit_stops_it() {
    let Some(world) = World::start() else { return };
    world.write("agent.service", &format!("{PLAIN}[X-Fleet]\nGlobal=true\n"));
    world.ok(&["start", "agent"]);
    for restarts in 1..=5 {
        eventually("it runs", LIMIT, || world.ok(&["list-units"]).contains("running"));
        world.ok(&["restart", "agent"]);
        let operations = world.supervisor.operations();
        assert_eq!(operations.iter().filter(|it| it.what == OperationKind::Stopped).count(), restarts);
    }
}

#[test]
fn a_global_unit_and_the_unit_that_it_excludes_take_turns() {
    let Some(world) = World::start() else { return };
    world.write("db.service", PLAIN);
    world.write("agent.service", &format!("{PLAIN}[X-Fleet]\nGlobal=true\nConflicts=db.service\n"));
    world.write("witness.service", &format!("{PLAIN}[X-Fleet]\nGlobal=true\n"));
    let wait_for = |expected: &str| {
        let loaded = || world.ok(&["list-units", "--no-legend", "--fields=unit"]);
        eventually(expected, LIMIT, || loaded().split_whitespace().eq(expected.split(' ')));
    };
    world.ok(&["start", "db"]);
    world.ok(&["start", "--no-block", "agent", "witness"]);
    wait_for("db.service witness.service");
    world.ok(&["unload", "db"]);
    wait_for("agent.service witness.service");
    world.ok(&["start", "--no-block", "db"]);
    eventually("it waits", LIMIT, || world.ok(&["why", "db"]).contains("conflicts with agent.service"));
    world.ok(&["destroy", "agent"]);
    wait_for("db.service witness.service");
}

#[test]
fn a_start_waits_for_a_pending_stop() {
    let Some(world) = World::start() else { return };
    world.write("slow.service", PLAIN);
    world.write("witness.service", PLAIN);
    world.ok(&["load", "slow"]);
    world.supervisor.set_job("slow.service", "stop");
    world.ok(&["start", "--no-block", "slow"]);
    world.ok(&["start", "witness"]);
    assert!(!world.supervisor.running().contains("slow.service"));
    world.supervisor.set_job("slow.service", "");
    eventually("it starts", LIMIT, || world.supervisor.running().contains("slow.service"));
}

#[test]
fn an_update_stops_at_a_service_that_exits_or_restarts() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.ok(&["submit", "w@.service"]);
    world.ok(&["start", "w@1", "w@2"]);
    world.write("w@.service", "[Service]\nExecStart=/bin/echo usage\n");
    let failed = world.run(&["update", "w@.service"]);
    assert!(failed.code == Some(1) && failed.err.contains("w@1.service ended on alpha"), "{failed:?}");
    assert_eq!(world.run(&["update", "w@.service"]).code, Some(1));
    assert!(world.run(&["start", "w@1"]).err.contains("warning: w@1.service ended on alpha"));
    assert!(world.supervisor.running().contains("w@2.service"));
    world.write("w@.service", "[Service]\nExecStart=/bin/crash\nRestart=always\n");
    let failed = world.run(&["update", "w@.service"]);
    assert!(
        failed.code == Some(1) && failed.err.contains("w@1.service was restarted on alpha"),
        "{failed:?}"
    );
}

#[test]
fn a_service_starts_when_the_unit_that_it_requires_arrives() {
    let Some(world) = World::start() else { return };
    world.write("app.service", "[Unit]\nRequires=db.service\n[Service]\nExecStart=/bin/sleep 99\n");
    world.write("db.service", PLAIN);
    assert_eq!(world.run(&["start", "app"]).code, Some(1));
    world.ok(&["start", "db"]);
    eventually("it starts", LIMIT, || world.supervisor.running().contains("app.service"));
}

#[test]
fn a_unit_that_cannot_be_enabled_can_be_destroyed() {
    let Some(world) = World::start() else { return };
    world.write("app.service", &format!("{PLAIN}[Install]\nAlso=app.socket\n"));
    world.ok(&["start", "--no-block", "app"]);
    eventually("it starts", LIMIT, || world.supervisor.running().contains("app.service"));
    world.ok(&["destroy", "app"]);
    eventually("it stops", LIMIT, || world.supervisor.running().is_empty());
}

#[test]
fn a_job_finds_the_unit_that_is_named_after_it() {
    let Some(world) = World::start() else { return };
    world.write(
        "migrate.service",
        "[Unit]\nRequires=db.service\n[Service]\nType=oneshot\nExecStart=/bin/echo\n",
    );
    world.write("db.service", PLAIN);
    world.write("w@.service", PLAIN);
    world.ok(&["start", "migrate", "w@1", "w@2", "w@3", "db"]);
}

#[test]
fn a_failed_update_of_a_global_unit_is_a_failure() {
    let Some(world) = World::start() else { return };
    world.write("agent.service", &format!("{PLAIN}[X-Fleet]\nGlobal=true\n"));
    world.ok(&["start", "agent"]);
    eventually("it runs", LIMIT, || world.ok(&["list-units"]).contains("running"));
    world.write("agent.service", &format!("{FAILS}[X-Fleet]\nGlobal=true\n"));
    let failed = world.run(&["update", "agent.service"]);
    assert!(failed.code == Some(1) && failed.err.contains("agent.service failed"), "{failed:?}");
    world.ok(&["update", "--rollback", "agent.service"]);
    assert!(world.supervisor.running().contains("agent.service"));
    world.write("agent.service", &format!("{PLAIN}[X-Fleet]\nGlobal=true\nMachineMetadata=zone=none\n"));
    assert_eq!(world.run(&["update", "--wait=1", "agent.service"]).code, Some(1));
    let repeated = world.run(&["update", "--wait=1", "agent.service"]);
    assert!(repeated.code == Some(1) && repeated.err.contains("it runs nowhere"), "{repeated:?}");
}

#[test]
fn a_loaded_dependency_returns_after_its_update() {
    let Some(world) = World::start() else { return };
    world.write(
        "app.service",
        "[Unit]\nRequires=proxy.service\nBindsTo=proxy.service\n[Service]\nExecStart=/bin/sleep 99\n",
    );
    world.write("proxy.service", PLAIN);
    world.ok(&["load", "proxy"]);
    world.ok(&["start", "app"]);
    world.write("proxy.service", &PLAIN.replace("sleeps", "sleeps well"));
    world.ok(&["update", "proxy.service"]);
    eventually("both run", LIMIT, || equal!(world.supervisor.running().len(), 2));
    world.write("proxy.service", "[Service]\nExecStart=/bin/echo usage\n");
    assert_eq!(world.run(&["update", "--wait=3", "proxy.service"]).code, Some(1));
    world.ok(&["update", "--rollback", "proxy.service"]);
    eventually("both run again", LIMIT, || equal!(world.supervisor.running().len(), 2));
    assert!(world.run(&["stop", "proxy"]).err.contains("Successfully stopped units [proxy.service]"));
    eventually("the dependency stops", LIMIT, || {
        equal!(world.supervisor.running().iter().any(|name| name.as_str() == "proxy.service"), false)
    });
}

#[test]
fn a_slow_stop_holds_up_starts_but_not_reports() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.ok(&["start", "w@slow", "w@other"]);
    world.supervisor.set_job("w@slow.service", "stop");
    world.ok(&["unload", "--no-block", "w@slow"]);
    world.ok(&["start", "--no-block", "w@next"]);
    world.ok(&["stop", "w@other"]);
    assert!(world.ok(&["list-units"]).contains("w@slow") && world.supervisor.running().is_empty());
    world.ok(&["start", "--no-block", "w@slow"]);
    world.supervisor.set_job("w@slow.service", "");
    eventually("both start", LIMIT, || equal!(world.supervisor.running().len(), 2));
}

#[test]
fn an_update_leaves_out_what_is_destroyed_meanwhile() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.ok(&["submit", "w@.service"]);
    world.ok(&["start", "w@1", "w@2"]);
    world.write("w@.service", &PLAIN.replace("sleeps", "sleeps well"));
    world.supervisor.set_job("w@1.service", "stop");
    std::thread::scope(|scope| {
        scope.spawn(|| world.ok(&["update", "w@.service"]));
        eventually("it has begun", LIMIT, || !world.supervisor.running().contains("w@1.service"));
        world.ok(&["destroy", "--no-block", "w@2"]);
        world.supervisor.set_job("w@1.service", "");
    });
    assert!(!world.ok(&["list-unit-files"]).contains("w@2"));
}

#[test]
fn a_drain_obeys_after_and_before() {
    let Some(world) = World::start() else { return };
    for (name, order) in [("a", "After=c.service"), ("b", "Before=c.service"), ("c", "")] {
        world.write(
            &format!("{name}.service"),
            &format!("[Unit]\n{order}\n[Service]\nExecStart=/bin/sleep 99\n"),
        );
    }
    world.ok(&["start", "a", "b", "c"]);
    for (command, kind, expected) in
        [("drain", OperationKind::Stopped, "acb"), ("undrain", OperationKind::Started, "bca")]
    {
        let before = world.supervisor.operations().len();
        world.ok(&[command, ID]);
        eventually(command, LIMIT, || {
            let operations = world.supervisor.operations().split_off(before);
            equal!(
                String::from_iter(operations.iter().filter(|it| it.what == kind).map(|it| &it.unit[..1])),
                expected
            )
        });
    }
}

#[test]
fn a_rollback_that_is_repeated_continues() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.ok(&["submit", "w@.service"]);
    world.write("w@.service", &PLAIN.replace("sleeps", "snores"));
    world.ok(&["update", "w@.service"]);
    world.ok(&["start", "w@1", "w@2"]);
    world.supervisor.set_job("w@1.service", "stop");
    assert_eq!(world.run(&["update", "--rollback", "--wait=1", "w@"]).code, Some(1));
    world.supervisor.set_job("w@1.service", "");
    world.ok(&["update", "--rollback", "w@"]);
    assert_eq!(["w@", "w@1", "w@2"].map(|unit| world.ok(&["cat", unit])), [PLAIN; 3]);
    assert_eq!(world.ok(&["update", "--rollback", "w@"]), "w@.service: nothing to update\n");
    assert!(world.run(&["update", "typo/w@.service"]).err.contains("is not a file"));
}

#[test]
fn a_restart_waits_for_a_loaded_dependent_and_brings_it_back() {
    let Some(world) = World::start() else { return };
    for (name, relation) in
        [("db", ""), ("pool", "BindsTo=db.service"), ("app", "Requires=pool.service"), ("witness", "")]
    {
        world.write(
            &format!("{name}.service"),
            &format!("[Unit]\n{relation}\n[Service]\nExecStart=/bin/sleep 99\n"),
        );
    }
    world.ok(&["load", "pool"]);
    world.ok(&["start", "db", "app"]);
    world.ok(&["stop", "db"]);
    world.supervisor.set_job("pool.service", "stop");
    world.ok(&["start", "--no-block", "db"]);
    world.ok(&["start", "witness"]);
    assert_eq!(Vec::from_iter(world.supervisor.running()), ["app.service", "witness.service"]);
    world.supervisor.set_job("pool.service", "");
    eventually("both are back", LIMIT, || equal!(world.supervisor.running().len(), 4));

    // `pool` does not come back with `db` once no launched unit requires `pool`.
    world.ok(&["destroy", "app"]);
    world.ok(&["restart", "db"]);
    world.ok(&["restart", "witness"]);
    assert_eq!(Vec::from_iter(world.supervisor.running()), ["db.service", "witness.service"]);
}

#[test]
fn an_update_that_breaks_a_neighbour_fails() {
    let Some(world) = World::start() else { return };
    world.write("db.service", PLAIN);
    world.write("app.service", PLAIN);
    world.ok(&["start", "db", "app"]);
    world.write("db.service", &PLAIN.replace("sleeps", "snores"));
    world.supervisor.set_job("db.service", "stop");
    std::thread::scope(|scope| {
        let update = scope.spawn(|| world.run(&["update", "db.service"]));
        eventually("it has begun", LIMIT, || !world.supervisor.running().contains("db.service"));
        world.supervisor.fail("app.service");
        world.supervisor.set_job("db.service", "");
        let failed = update.join().expect("no panic");
        assert!(failed.code == Some(1) && failed.err.contains("app.service failed while"), "{failed:?}");
    });
}

#[test]
fn a_busy_mount_stays_listed_until_it_can_be_unmounted() {
    let Some(world) = World::start() else { return };
    world.write("data.mount", "[Mount]\nWhat=/dev/vdb\nWhere=/data\n");
    world.write("witness.service", PLAIN);
    world.ok(&["start", "data.mount", "witness"]);
    world.supervisor.set_busy("data.mount", true);
    assert!(world.run(&["stop", "data.mount"]).err.contains("is still mounted"));
    let destroyed = world.run(&["destroy", "--wait=3", "data.mount", "witness"]);
    assert!(
        destroyed.out.contains("Destroyed witness") && destroyed.err.contains("stays mounted"),
        "{destroyed:?}"
    );
    assert!(world.ok(&["list-units"]).contains("data.mount"));
    world.supervisor.set_busy("data.mount", false);
    eventually("it is gone", LIMIT, || !world.ok(&["list-units"]).contains("data.mount"));
    assert!(world.supervisor.running().is_empty());
}

#[test]
fn a_repeated_update_stops_at_a_loaded_sidekick_that_has_ended() {
    let Some(world) = World::start() else { return };
    world.write("side@.service", PLAIN);
    world.ok(&["submit", "side@"]);
    world.ok(&["load", "side@1", "side@2"]);
    for number in [1, 2] {
        let text = format!("[Unit]\nRequires=side@{number}.service\n[Service]\nExecStart=/bin/sleep 99\n");
        world.write(&format!("app{number}.service"), &text);
    }
    world.ok(&["start", "app1", "app2"]);
    world.write("side@.service", "[Service]\nExecStart=/bin/echo usage\n");
    for _ in 0..2 {
        assert_eq!(world.run(&["update", "--wait=3", "side@.service"]).code, Some(1));
        assert!(world.supervisor.running().contains("side@2.service"));
    }
}

#[test]
fn an_update_waits_for_the_dependents_that_it_restarts() {
    let Some(world) = World::start() else { return };
    world.write("db.service", PLAIN);
    world.write("app.service", "[Unit]\nBindsTo=db.service\n[Service]\nExecStart=/bin/sleep 99\n");
    world.ok(&["start", "db", "app"]);
    world.write("db.service", &PLAIN.replace("sleeps", "snores"));
    world.supervisor.set_job("db.service", "stop");
    std::thread::scope(|scope| {
        let update = scope.spawn(|| world.run(&["update", "--wait=8", "db.service"]));
        eventually("it has begun", LIMIT, || world.supervisor.running().is_empty());
        world.supervisor.set_busy("app.service", true);
        world.supervisor.set_job("db.service", "");
        let failed = update.join().expect("no panic");
        assert!(failed.code == Some(1) && failed.err.contains("app.service did not start"), "{failed:?}");
    });
    assert_eq!(world.run(&["update", "--wait=3", "db.service"]).code, Some(1), "also when it is repeated");
}

#[test]
fn starting_a_global_unit_that_fails_warns() {
    let Some(world) = World::start() else { return };
    world.write("all.service", "[Service]\nExecStart=/bin/false\n[X-Fleet]\nGlobal=true\n");
    world.ok(&["start", "--no-block", "all"]);
    eventually("it has failed", LIMIT, || world.ok(&["list-units"]).contains("failed"));
    let started = world.run(&["start", "all"]);
    assert!(started.code == Some(0) && started.err.contains("warning: all.service failed"), "{started:?}");
}

#[test]
fn an_update_that_leaves_a_follower_without_a_machine_fails() {
    let Some(world) = World::start() else { return };
    world.write("db.service", PLAIN);
    world.write("app.service", &format!("{PLAIN}[X-Fleet]\nMachineOf=db.service\n"));
    world.ok(&["start", "db", "app"]);
    world.write("db.service", &format!("{PLAIN}[X-Fleet]\nConflicts=app.service\n"));
    for _ in 0..2 {
        let failed = world.run(&["update", "--wait=4", "db.service"]);
        assert!(failed.code == Some(1) && failed.err.contains("app.service"), "{failed:?}");
    }
}

#[test]
fn a_sidekick_at_its_start_limit_returns_with_its_unit() {
    let Some(world) = World::start() else { return };
    world.write("web.service", PLAIN);
    world.write(
        "side.service",
        "[Unit]\nBindsTo=web.service\nStartLimitBurst=1\n[Service]\nExecStart=/bin/sleep 99\n",
    );
    world.ok(&["start", "web", "side"]);
    world.supervisor.fail("side.service");
    world.ok(&["restart", "web"]);
    eventually("both run", LIMIT, || equal!(world.supervisor.running().len(), 2));
}

#[test]
fn a_rolling_restart_does_not_pass_a_sidekick_that_stays_down() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.write("side.service", "[Unit]\nBindsTo=w@1.service\n[Service]\nExecStart=/bin/false\n");
    assert_eq!(world.run(&["start", "w@1", "w@2", "side"]).code, Some(1));
    let failed = world.run(&["restart", "w@1", "w@2"]);
    assert!(failed.code == Some(1) && !failed.out.contains("w@2"), "{failed:?}");
}

#[test]
fn a_restart_skips_a_unit_without_a_machine() {
    let Some(world) = World::start() else { return };
    world.write("far.service", &format!("{PLAIN}[X-Fleet]\nMachineMetadata=zone=moon\n"));
    world.ok(&["start", "--no-block", "far"]);
    let skipped = world.run(&["restart", "--wait=5", "far"]);
    assert_eq!(skipped.err, "Unable to restart unit far.service in state inactive\n");
    assert!(world.ok(&["list-unit-files"]).contains("launched"));
}

#[test]
fn a_stop_does_not_wait_for_a_unit_without_a_machine() {
    let Some(world) = World::start() else { return };
    world.write("far.service", &format!("{PLAIN}[X-Fleet]\nMachineMetadata=zone=moon\n"));
    world.write("near.service", PLAIN);
    world.ok(&["start", "--no-block", "far"]);
    world.ok(&["start", "near"]);
    let stopped = world.run(&["stop", "--block-attempts=40", "far", "near"]);
    assert!(stopped.code == Some(0) && stopped.err.contains("far.service has no machine"), "{stopped:?}");
    assert!(!world.ok(&["list-unit-files"]).contains("launched"));
}

#[test]
fn a_restart_that_ends_half_way_says_how_to_finish_it() {
    let Some(world) = World::start() else { return };
    world.write("db.service", PLAIN);
    world.write("other.service", PLAIN);
    world.ok(&["start", "db"]);
    // Keep the agent waiting for the supervisor's answer, so that it does not get as far as stopping `db`.
    world.supervisor.lose_next_start("other.service");
    world.ok(&["start", "--no-block", "other"]);
    eventually("the agent waits", LIMIT, || world.supervisor.has_lost_starts());
    let restart = world.run(&["restart", "--block-attempts=1", "db"]);
    let warning = "warning: db.service may be left stopped; `fleetctl start db.service` starts it";
    assert!(restart.code == Some(1) && restart.err.contains(warning), "{restart:?}");
}

#[test]
fn a_unit_cannot_refuse_to_stop() {
    let Some(world) = World::start() else { return };
    world.write("db.service", "[Unit]\nRefuseManualStop=yes\n[Service]\nExecStart=/bin/sleep 99\n");
    assert!(world.run(&["start", "db"]).err.contains("line 2: RefuseManualStop= is left out"));
    assert_eq!(world.supervisor.text("db.service").as_deref(), Some("[Service]\nExecStart=/bin/sleep 99\n"));
}

#[test]
fn an_update_leaves_an_instance_its_own_file() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.write("w@2.service", &PLAIN.replace("sleeps", "dreams"));
    world.ok(&["submit", "w@", "w@1", "w@2"]);
    world.write("w@.service", &PLAIN.replace("sleeps", "snores"));
    for (args, word) in [(&["update", "w@"][..], "snores"), (&["update", "--rollback", "w@"], "sleeps")] {
        assert!(world.run(args).err.contains("w@2.service has a file of its own"));
        assert!(world.ok(&["cat", "w@1"]).contains(word) && world.ok(&["cat", "w@2"]).contains("dreams"));
    }
    world.ok(&["scale", "w@", "1"]);
    assert!(world.run(&["scale", "w@", "2"]).err.contains("w@2.service gets the template's text"));
}

#[test]
fn an_update_with_an_unchanged_template_names_the_texts_that_it_discards() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.write("w@1.service", &PLAIN.replace("sleeps", "dreams"));
    world.ok(&["submit", "w@", "w@1"]);
    world.write("w@1.service", PLAIN);
    assert!(world.run(&["update", "w@"]).err.contains("w@1.service has another text"));
}

#[test]
fn an_update_continues_without_its_client() {
    let Some(world) = World::start() else { return };
    world.write("w@.service", PLAIN);
    world.ok(&["submit", "w@"]);
    world.ok(&["start", "w@1", "w@2"]);
    world.write("w@.service", &PLAIN.replace("sleeps", "snores"));
    world.supervisor.set_job("w@1.service", "stop");
    let mut client = world.command(&["update", "w@"]).spawn().expect("fleetctl runs");
    eventually("it has begun", LIMIT, || world.ok(&["cat", "w@1"]).contains("snores"));
    client.kill().expect("it still runs");
    client.wait().expect("it ends");
    assert_eq!(world.ok(&["cat", "w@2"]), PLAIN);
    world.supervisor.set_job("w@1.service", "");
    eventually("it continues", LIMIT, || world.ok(&["cat", "w@2"]).contains("snores"));
}

#[test]
fn the_client_performs_an_update_that_fleetd_does_not_store() {
    let Some(world) = World::start() else { return };
    let endpoint = world.without_route("/rollouts/");
    world.write("w@.service", PLAIN);
    world.ok(&["submit", "w@"]);
    world.ok(&["start", "w@1", "w@2"]);
    world.write("w@.service", FAILS);
    for _ in 0..2 {
        let failed = world.run(&["--endpoint", &endpoint, "update", "w@"]);
        assert!(failed.code == Some(1) && failed.err.contains("does not store the update"), "{failed:?}");
        assert_eq!(["w@1", "w@2"].map(|unit| world.ok(&["cat", unit])), [FAILS, PLAIN]);
    }
    world.ok(&["--endpoint", &endpoint, "update", "--rollback", "w@"]);
    assert_eq!(world.supervisor.running().len(), 2);
}

#[test]
fn autoscale_keeps_the_settings_that_it_is_not_given() {
    let Some(world) = World::start() else { return };
    world.write("web@.service", PLAIN);
    world.ok(&["submit", "web@.service"]);
    world.ok(&["autoscale", "web@", "--max", "3", "--cpu", "70", "--down-delay", "1m"]);
    assert!(world.run(&["autoscale", "web@", "--max", "5"]).err.contains("it keeps cpu=70 down-delay=1m;"));
    world.ok(&["autoscale", "web@", "--cpu=", "--memory", "1G"]);
    let listed = world.ok(&["autoscale"]);
    assert!(listed.contains("down-delay=1m max=5 memory=1G") && !listed.contains("cpu="), "{listed}");
    assert!(world.run(&["autoscale", "web@", "--memory="]).err.contains("nothing to scale by"));
}

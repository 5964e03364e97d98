//! Tests a machine whose unit manager is killed and restarted, using the real supervisor.

use std::process::Command;
use std::time::Duration;

use test_kit::{Daemon, built, equal, eventually};

use crate::world::World;

const LIMIT: Duration = Duration::from_secs(90);

#[test]
fn its_units_move_while_it_is_gone_and_start_again_when_it_is_back() {
    let Some(mut world) = World::start(1) else { return };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let supervisor = || {
        Daemon::spawn(Command::new(built("hostos-units")).arg("--below").arg(dir.path())).expect("it starts")
    };
    let mut manager = supervisor();
    let socket = dir.path().join("run/units.sock");
    eventually("it listens", LIMIT, || socket.exists());
    world.add(Vec::new(), |_| vec![format!("units_socket={}", socket.display())]);

    let log = dir.path().join("starts");
    let starts = || std::fs::read(&log).unwrap_or_default().len();
    let job = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n";
    let counted = format!("{job}ExecStart=/bin/sh -c 'echo >> {}'\n[X-Fleet]\nGlobal=true\n", log.display());
    world.put("global.service", &counted, "launched");
    eventually("the global unit runs", LIMIT, || world.state_is("global.service", "m2", "active"));
    let units = ["a.service", "b.service"];
    units.iter().for_each(|unit| world.put(unit, job, "launched"));
    eventually("it gets a unit", LIMIT, || units.iter().any(|unit| world.state_is(unit, "m2", "active")));

    manager.kill_and_wait();
    manager = supervisor();
    eventually("a quick replacement starts its units", LIMIT, || equal!(starts(), 2));

    manager.kill_and_wait();
    eventually("its unit moves", LIMIT, || units.iter().all(|unit| world.state_is(unit, "m1", "active")));
    assert!(!world.state_is("global.service", "m2", "active"));
    let problem = || world.machines[1].call("GET", "/health", "").json()["problems"][0]["kind"].clone();
    assert_eq!(problem(), "units");

    let _manager = supervisor();
    eventually("it is back", LIMIT, || world.state_is("global.service", "m2", "active"));
    assert_eq!(starts(), 3);
    assert_ne!(problem(), "units");
    assert!(!units.iter().any(|unit| world.state_is(unit, "m2", "active")));
}

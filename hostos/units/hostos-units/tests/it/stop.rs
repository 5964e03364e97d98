//! Tests of how long units may take to stop when the machine shuts down.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::world::{WAIT, World};

#[test]
fn a_unit_that_states_its_time_gets_it_and_the_others_do_not() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let mut world = World::with_directory(&cgroup.path().join("none"), &["--stop-within", "1"]);
    let saved = cgroup.path().join("saved");
    // A shell that has not set its trap yet would end at once.
    let traps = ["database", "stuck"].map(|name| cgroup.path().join(format!("{name}-traps")));
    // `log.service` must stop after the database, which takes 3 s to stop. `--stop-within` gives the other units 1 s.
    world.write_unit("log.service", "[Service]\nExecStart=/bin/sleep 1000\n");
    world.write_unit(
        "database.service",
        &format!(
            "[Unit]\nAfter=log.service\n[Service]\nTimeoutStopSec=30\n\
             ExecStart=/bin/sh -c 'trap \"sleep 3; echo yes > {}; exit 0\" TERM; echo > {}; \
             while :; do sleep 0.1; done'\n",
            saved.display(),
            traps[0].display()
        ),
    );
    world.write_unit(
        "stuck.service",
        &format!(
            "[Service]\nExecStart=/bin/sh -c 'trap : TERM; echo > {}; while :; do sleep 0.1; done'\n",
            traps[1].display()
        ),
    );
    assert_eq!(world.systemctl(&["start", "log", "database", "stuck"]).0, 0);
    WAIT.until("both shells run", || traps.iter().all(|trap| trap.exists()));
    let begin = Instant::now();
    assert!(Command::new("kill").arg(world.pid().to_string()).status().is_ok_and(|status| status.success()));
    while !world.has_ended() {
        assert!(begin.elapsed() < Duration::from_secs(25), "nothing states more than it takes");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(fs::read_to_string(saved).expect("the database has saved"), "yes\n");
    let log = world.log_of("stuck.service");
    assert!(log.contains("State 'stop-sigterm' timed out."), "{log}");
}

/// Checks that a shutdown gives a container time to stop. A container belongs to no unit, and keeps running when the
/// engine's service stops.
#[test]
fn a_container_may_save_its_work_too() {
    let Some(mut world) = World::as_first_process() else { return };
    let dir = tempfile::tempdir().expect("temp dir");
    let file = |name: &str| dir.path().join(name).display().to_string();
    let script = format!(
        "#!/bin/sh\ntrap 'sleep 1; echo yes > {}; exit 0' TERM\necho > {}\nwhile :; do sleep 0.1; done\n",
        file("saved"),
        file("runs")
    );
    fs::write(file("container"), script).expect("a script");
    world.write_unit(
        "engine.service",
        &format!(
            "[Service]\nKillMode=process\n\
             ExecStart=/bin/sh -c 'unshare --pid --fork /bin/sh {} & exec sleep 1000'\n",
            file("container")
        ),
    );
    assert_eq!(world.systemctl(&["start", "engine"]).0, 0);
    let begin = Instant::now();
    WAIT.until("the container starts", || dir.path().join("runs").exists());
    assert_eq!(world.systemctl(&["poweroff"]).0, 0);
    while !world.has_ended() {
        assert!(begin.elapsed() < Duration::from_secs(20), "the container has stopped");
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(fs::read_to_string(file("saved")).expect("it has saved"), "yes\n");
}

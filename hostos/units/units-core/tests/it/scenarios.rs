//! Scenarios that would take minutes or need special hardware on a real host.

use std::path::Path;
use std::time::Duration;

use crate::case::Subject as _;
use crate::simulation::Simulation;

const STUBBORN: &str = "[Service]\nExecStart=/bin/sh -c 'trap \"\" TERM; sleep 9000'\n";
const DAY: Duration = Duration::from_secs(24 * 3600);

#[test]
fn a_shutdown_waits_as_long_as_a_unit_requests_up_to_half_an_hour() {
    for (setting, seconds) in [("", 9), ("TimeoutStopSec=5min", 300), ("TimeoutStopSec=infinity", 1800)] {
        let mut simulation = Simulation::new(&[("a.service", format!("{STUBBORN}{setting}"))]);
        simulation.systemctl(&["start", "a.service"]);
        simulation.sleep(Duration::from_secs(1));
        assert_eq!(simulation.shut_down().as_secs(), seconds, "{setting}");
    }
}

#[test]
fn a_unit_that_does_not_need_its_time_does_not_prolong_a_shutdown() {
    let mut simulation = Simulation::new(&[
        ("engine.service", "[Service]\nExecStart=/bin/sleep 9000\nTimeoutStopSec=90".to_owned()),
        ("a.service", format!("{STUBBORN}ExecStop=/bin/sleep 9000")),
    ]);
    simulation.systemctl(&["start", "engine.service", "a.service"]);
    simulation.sleep(Duration::from_secs(1));
    assert_eq!(simulation.shut_down().as_secs(), 9);
}

#[test]
fn a_persistent_timer_makes_up_once_for_what_it_missed() {
    let mut simulation = Simulation::new(&[
        ("a.timer", "[Timer]\nOnCalendar=*-*-* 00:00 UTC\nPersistent=yes"),
        ("a.service", "[Service]\nType=oneshot\nExecStart=/say run"),
    ]);
    let moment = DAY / 1000;
    let steps = [("start", 2 * DAY, 2), ("stop", 5 * DAY, 2), ("start", moment, 3), ("restart", moment, 3)];
    for (command, span, runs) in steps {
        simulation.systemctl(&[command, "a.timer"]);
        simulation.sleep(span);
        assert_eq!(simulation.read(Path::new("/log")).lines().count(), runs);
    }
}

#[test]
fn a_service_needs_the_disk_of_its_working_directory() {
    let mut simulation = Simulation::new(&[
        ("data.mount", "[Mount]\nWhat=/dev/vdb"),
        ("a.service", "[Service]\nWorkingDirectory=/data\nExecStart=/bin/sleep 9000"),
    ]);
    assert_eq!(simulation.systemctl(&["start", "a.service"]), 1);
    assert_eq!(simulation.property("data.mount", "SubState"), "failed");
    simulation.write(Path::new("/dev/vdb"), "");
    assert_eq!(simulation.systemctl(&["start", "a.service"]), 0);
    simulation.systemctl(&["stop", "data.mount"]);
    assert_eq!(simulation.property("a.service", "SubState"), "dead");
}

#[test]
fn a_reload_is_not_propagated_to_units_that_cannot_reload() {
    let first = format!("[Unit]\nPropagatesReloadTo=b.service basic.target\n{STUBBORN}ExecReload=/bin/true");
    let mut simulation = Simulation::new(&[("a.service", first.as_str()), ("b.service", STUBBORN)]);
    simulation.systemctl(&["start", "basic.target", "a.service", "b.service"]);
    assert_eq!(simulation.systemctl(&["reload", "a.service"]), 0);
    assert_eq!(simulation.property("b.service", "SubState"), "running");
}

#[test]
fn a_failure_handler_that_wants_the_failed_unit_does_not_loop() {
    let mut simulation = Simulation::new(&[
        ("a.target", "[Unit]\nRequisite=c.target\nOnFailure=b.target"),
        ("b.target", "[Unit]\nWants=a.target"),
        ("c.target", "[Unit]"),
    ]);
    assert_eq!(simulation.systemctl(&["start", "a.target"]), 1);
    assert!(simulation.units.host.journal.iter().any(|line| line.contains("form a loop")));
}

#[test]
fn units_of_the_shutdown_target_still_run() {
    let mut simulation = Simulation::new(&[
        ("shutdown.target.d/a.conf", "[Unit]\nWants=a.service"),
        ("a.service", "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nExecStart=/say bye"),
    ]);
    simulation.shut_down();
    assert_eq!(simulation.read(Path::new("/log")), "bye\n");
}

#[test]
fn an_automatic_restart_waits_for_the_stop_of_a_sidekick() {
    let mut simulation = Simulation::new(&[
        (
            "a.service",
            "[Unit]\nWants=b.service\n[Service]\nExecStartPre=/say up\nExecStart=/bin/sleep 9000\nRestart=always",
        ),
        (
            "b.service",
            "[Unit]\nBindsTo=a.service\nAfter=a.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
             ExecStart=/say register\nExecStop=/bin/sleep 5\nExecStop=/say unregister",
        ),
    ]);
    for command in [&["start", "a.service"][..], &["kill", "-s", "KILL", "a.service"]] {
        simulation.systemctl(command);
        simulation.sleep(Duration::from_secs(60));
    }
    assert_eq!(simulation.read(Path::new("/log")), "up\nregister\nunregister\nup\nregister\n");
}

#[test]
fn triggers_neither_fire_nor_fail_during_a_shutdown() {
    let slow = format!("[Unit]\nAfter=a.socket a.path a.timer\n{STUBBORN}");
    let mut simulation = Simulation::new(&[
        ("a.socket", "[Socket]\nListenStream=22"),
        ("a.path", "[Path]\nPathExists=/flag"),
        ("a.timer", "[Timer]\nOnActiveSec=3"),
        ("a.service", STUBBORN),
        ("slow.service", &slow),
    ]);
    simulation.systemctl(&["start", "a.socket", "a.path", "a.timer", "slow.service"]);
    simulation.sleep(Duration::from_secs(1));
    simulation.units.begin_shutdown(units_api::ShutdownAction::Poweroff, "test");
    simulation.units.dispatch();
    let socket = simulation.id("a.socket");
    simulation.units.socket_ready(socket);
    simulation.write(Path::new("/flag"), "");
    simulation.sleep(Duration::from_secs(4));
    let states =
        ["a.socket", "a.path", "a.timer", "a.service"].map(|unit| simulation.property(unit, "SubState"));
    assert_eq!(states, ["listening", "waiting", "waiting", "dead"]);
}

#[test]
fn a_time_that_daylight_saving_repeats_elapses_once() {
    // The simulation begins in November 2023. The run ends between the two times that clocks show 02:30.
    let mut simulation = Simulation::new(&[
        ("a.timer", "[Timer]\nOnCalendar=2024-10-27 02:30 Europe/Berlin"),
        ("a.service", "[Service]\nType=oneshot\nExecStart=/say run\nExecStart=/bin/sleep 2400"),
    ]);
    simulation.systemctl(&["start", "a.timer"]);
    simulation.sleep(400 * DAY);
    assert_eq!(simulation.read(Path::new("/log")).lines().count(), 1);
}

#[test]
fn connections_leave_only_the_latest_failed_instances_behind() {
    for (service, kept) in [
        ("[Service]\nExecStart=/bin/sleep 1", 0),
        ("[Service]\nType=exec\nExecStart=/bin/sleep 1", 0),
        ("[Unit]\nConditionPathExists=/none\n[Service]\nExecStart=/bin/sleep 1", 0),
        ("[Service]\nType=no ExecStart", 0),
        ("[Service]\nExecStart=/bin/sh -c 'exit 1'", 32),
    ] {
        let mut simulation =
            Simulation::new(&[("a.socket", "[Socket]\nListenStream=7\nAccept=yes"), ("a@.service", service)]);
        assert_eq!(simulation.systemctl(&["start", "a.socket"]), 0);
        let socket = simulation.id("a.socket");
        let mut ids = std::collections::BTreeSet::new();
        for _ in 0..100 {
            simulation.units.connection_accepted(socket);
            ids.extend(simulation.units.matching("a@*"));
            simulation.units.dispatch();
            simulation.sleep(Duration::from_millis(400));
        }
        simulation.units.daemon_reload();
        simulation.sleep(Duration::from_secs(2));
        assert_eq!(simulation.units.matching("a@*").len(), kept, "{service}");
        assert_eq!(simulation.units.matching("a@100.service").len(), kept.min(1), "{service}");
        assert!(ids.len() <= kept + 5, "{service}: {} ids were used", ids.len());
    }
}

#[test]
fn a_timer_follows_a_clock_that_is_set_back() {
    for (setting, runs) in
        [("*-*-* 00:00 UTC\nPersistent=yes", 4), ("*-*-* 00:00 UTC", 4), ("2023-11-17 UTC", 1)]
    {
        let mut simulation = Simulation::new(&[
            ("a.timer", format!("[Timer]\nOnCalendar={setting}")),
            ("a.service", "[Service]\nType=oneshot\nExecStart=/say run".to_owned()),
        ]);
        simulation.units.host.clock_ahead = 7000 * DAY;
        simulation.systemctl(&["start", "a.timer"]);
        simulation.sleep(DAY);
        simulation.units.host.clock_ahead = Duration::ZERO;
        simulation.units.rearm_timers();
        simulation.sleep(3 * DAY);
        assert_eq!(simulation.read(Path::new("/log")).lines().count(), runs, "{setting}");
    }
}

/// Starts a target that wants three services with these dependencies, and returns which of them run.
fn wanted_services_that_run(dependencies: [&str; 3]) -> [bool; 3] {
    let names = ["a.service", "b.service", "c.service"];
    let mut units = vec![("all.target", format!("[Unit]\nWants={}", names.join(" ")))];
    for (name, dependency) in names.into_iter().zip(dependencies) {
        units.push((name, format!("[Unit]\n{dependency}\n{STUBBORN}")));
    }
    let mut simulation = Simulation::new(&units);
    assert_eq!(simulation.systemctl(&["start", "all.target"]), 0);
    names.map(|name| simulation.property(name, "SubState") == "running")
}

#[test]
fn one_of_two_wanted_units_starts_if_each_conflicts_with_the_other() {
    let [a, b, _] = wanted_services_that_run(["Conflicts=b.service", "Conflicts=a.service", ""]);
    assert_ne!(a, b);
}

#[test]
fn a_unit_that_loses_a_conflict_displaces_no_other_unit() {
    let running = wanted_services_that_run(["", "Conflicts=a.service", "Conflicts=b.service"]);
    assert_eq!(running, [true, false, true]);
}

#[test]
fn a_unit_does_not_start_if_its_requirement_loses_a_conflict() {
    let running = wanted_services_that_run(["Conflicts=b.service", "", "Requires=b.service"]);
    assert_eq!(running, [true, false, false]);
}

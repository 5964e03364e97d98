//! Tests of the `systemctl` options and subcommands that scripts rely on.

use std::fs;

use crate::world::World;

const INSTALLED: &str = "[Service]\nExecStart=/bin/sleep 1000\n[Install]\nWantedBy=multi-user.target\n";

fn world() -> World {
    World::with_directory(&tempfile::tempdir().expect("temp dir").path().join("none"), &[])
}

#[test]
fn a_refused_enable_changes_nothing() {
    let world = world();
    world.write_unit("a.service", INSTALLED);
    world.write_unit("t@.service", INSTALLED);
    world.write_unit("b.service", &format!("{INSTALLED}Alias=a.service\n"));
    for other in ["missing", "t@.service", "b"] {
        assert_eq!(world.systemctl(&["enable", other, "a"]).0, 1, "{other}");
        assert!(!world.units.join("multi-user.target.wants").exists(), "{other}");
    }
    assert_eq!(fs::read_to_string(world.units.join("a.service")).expect("it is there"), INSTALLED);
}

#[test]
fn an_alias_may_come_after_the_unit_that_requires_it() {
    let world = world();
    world.write_unit("api.service", &format!("[Unit]\nRequires=queue.service\n{INSTALLED}"));
    assert_ne!(world.systemctl(&["start", "api"]).0, 0);
    world.write_unit("broker.service", &format!("{INSTALLED}Alias=queue.service\n"));
    assert_eq!(world.systemctl(&["enable", "broker"]).0, 0);
    assert_eq!(world.systemctl(&["start", "api"]).0, 0);
    assert_eq!(world.systemctl(&["is-active", "broker"]).1, "active\n");
}

#[test]
fn a_mount_may_be_submitted_after_the_service_that_needs_it() {
    let world = world();
    let socket = world.units.with_file_name("run").join("units.sock");
    let mut client = units_api::Client::connect(&socket, None).expect("it listens");
    for (unit, text) in [
        ("db.service", "[Service]\nExecStart=/bin/true\nWorkingDirectory=/srv/data/db\n"),
        ("srv-data.mount", "[Mount]\nWhat=tmpfs\nWhere=/srv/data\nType=tmpfs\n"),
    ] {
        let submit = units_api::Method::Submit { unit: unit.into(), text: text.into() };
        client.call(submit).expect("it is accepted");
    }
    assert!(world.systemctl(&["show", "-p", "Requires", "db"]).1.contains("srv-data.mount"));
}

#[test]
fn a_unit_is_enabled_by_its_path_or_by_its_preset() {
    let world = world();
    let elsewhere = tempfile::tempdir().expect("temp dir");
    world.write_unit("a.service", INSTALLED);
    let files = [world.units.join("a.service"), elsewhere.path().join("b.service")];
    fs::write(&files[1], INSTALLED).expect("a file");
    for file in &files {
        assert_eq!(world.systemctl(&["enable", "--now", &file.to_string_lossy()]).0, 0);
    }
    assert_eq!(world.systemctl(&["is-active", "a", "b"]).1, "active\nactive\n");
    assert_eq!(world.systemctl(&["is-enabled", "a", "b"]).1, "enabled\nenabled\n");
    let presets = world.units.with_file_name("presets");
    fs::create_dir_all(&presets).expect("a directory");
    fs::write(presets.join("a.preset"), "disable a.service\n").expect("a file");
    assert_eq!(world.systemctl(&["preset", "a", "b"]).0, 0);
    assert_eq!(world.systemctl(&["is-enabled", "a", "b"]).1, "disabled\nenabled\n");
}

#[test]
fn wait_returns_with_the_end_of_the_service() {
    let world = world();
    world.write_unit("job.service", "[Service]\nExecStart=/bin/sh -c 'sleep 0.3; exit 3'\n");
    assert_eq!(world.systemctl(&["start", "--wait", "job"]).0, 1);
    assert_eq!(world.property("job", "ExecMainStatus"), "3");
}

#[test]
fn only_what_runs_is_reloaded_and_a_wrong_value_does_nothing() {
    let world = world();
    world.write_unit("a.service", "[Service]\nExecStart=/bin/sleep 1000\nExecReload=/bin/true\n");
    assert_eq!(world.systemctl(&["force-reload", "a"]).0, 0);
    assert_eq!(world.property("a", "ActiveState"), "inactive");
    assert_eq!(world.systemctl(&["start", "a"]).0, 0);
    let pid = world.property("a", "MainPID");
    assert_eq!(world.systemctl(&["try-reload-or-restart", "a"]).0, 0);
    assert_eq!(world.systemctl(&["set-environment", "A=1"]).0, 0);
    for wrong in ["kill --kill-whom=mian a", "stop --job-mode=x a", "status -n x a", "set-environment A"] {
        assert_eq!(world.systemctl(&wrong.split(' ').collect::<Vec<_>>()).0, 1, "{wrong}");
    }
    assert_eq!(world.property("a", "MainPID"), pid);
    assert!(world.systemctl(&["show-environment"]).1.contains("A=1"));
}

#[test]
fn a_restart_of_a_unit_that_does_not_exist_is_not_found() {
    assert_eq!(world().systemctl(&["restart", "nosuch"]).0, 5);
}

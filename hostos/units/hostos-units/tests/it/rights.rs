//! Tests of which users may query the supervisor and which may make changes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output};

use crate::world::World;

/// The uid and gid of the user `daemon`, whom the tests use as an administrator. That user is in the group `daemon` on
/// every Linux system.
const ADMIN: u32 = 1;
const NOBODY: u32 = 65_534;

fn systemctl(world: &World, uid: u32, args: &[&str]) -> Option<Output> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hostos-units"));
    command.arg("systemctl").args(args).env("UNITS_SOCKET", world.socket());
    if uid != 0 {
        command.uid(uid).gid(uid);
    }
    command.output().ok()
}

#[test]
fn all_users_query_and_administrators_change() {
    let Some(world) = World::ours_with("rights", &["--admins", "daemon"]) else { return };
    world.write_unit("a.service", "[Service]\nExecStart=/bin/sleep 1000\n");
    let socket = world.socket();
    for dir in socket.ancestors().skip(1).take(2) {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).expect("ours");
    }
    let Some(looked) = systemctl(&world, NOBODY, &["is-active", "basic.target"]) else {
        must_run::skip("other users cannot run programs of this directory");
        return;
    };
    assert_eq!(String::from_utf8_lossy(&looked.stdout).trim(), "active", "{looked:?}");
    let run = |uid, args: &[&str]| systemctl(&world, uid, args).expect("it runs");
    let refused = run(NOBODY, &["start", "a.service"]);
    assert_eq!(refused.status.code(), Some(4));
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(said.starts_with("Failed to start a.service: Access denied"), "{said}");
    assert_eq!(world.property("a.service", "ActiveState"), "inactive");
    for subcommand in ["daemon-reload", "reset-failed", "poweroff"] {
        assert!(!run(NOBODY, &[subcommand]).status.success(), "{subcommand}");
    }
    let confined = Command::new("setpriv")
        .args(["--no-new-privs", env!("CARGO_BIN_EXE_hostos-units"), "systemctl", "start", "a.service"])
        .env("UNITS_SOCKET", &socket)
        .uid(ADMIN)
        .gid(ADMIN)
        .status();
    assert_eq!(confined.expect("it runs").code(), Some(4));
    assert_eq!(run(ADMIN, &["start", "a.service"]).status.code(), Some(0));
    assert_eq!(world.property("a.service", "ActiveState"), "active");
    assert_eq!(run(NOBODY, &["stop", "a.service"]).status.code(), Some(4));
    assert_eq!(run(0, &["stop", "a.service"]).status.code(), Some(0));
    assert_eq!(run(NOBODY, &["cat", "a.service"]).status.code(), Some(0));
}

#[test]
fn queries_for_missing_units_fill_no_memory() {
    let Some(world) = World::ours_with("queries", &[]) else { return };
    let socket = world.socket();
    for dir in socket.ancestors().skip(1).take(2) {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).expect("ours");
    }
    let before = world.systemctl(&["show", "--value", "-p", "NNames"]).1.trim().to_owned();
    for number in 0..5 {
        let names: Vec<String> = (0..40).map(|at| format!("none-{number}-{at}.service")).collect();
        let mut args = vec!["is-active"];
        args.extend(names.iter().map(String::as_str));
        if systemctl(&world, NOBODY, &args).is_none() {
            must_run::skip("other users cannot run programs of this directory");
            return;
        }
    }
    let after: usize =
        world.systemctl(&["show", "--value", "-p", "NNames"]).1.trim().to_owned().parse().expect("a number");
    assert!(after <= before.parse::<usize>().expect("a number") + 45, "{before} became {after}");
}

#[test]
fn the_directories_of_a_dynamic_user_keep_their_data_and_admit_no_other_user() {
    let Some(world) = World::ours("dynamic") else { return };
    let root = world.units.parent().expect("it has one");
    fs::set_permissions(root, fs::Permissions::from_mode(0o755)).expect("ours");
    fs::create_dir_all(root.join("lib/a")).expect("created");
    fs::write(root.join("lib/a/db"), "old").expect("written");
    let is_open = |path| {
        Command::new("ls").arg(root.join(path)).uid(NOBODY).gid(NOBODY).status().expect("ls runs").success()
    };
    assert!(is_open("lib/a"));
    world.write_unit(
        "a.service",
        "[Service]\nType=oneshot\nRemainAfterExit=yes\nDynamicUser=yes\nStateDirectory=a\nCacheDirectory=a\n\
         LogsDirectory=a\nRuntimeDirectory=a\nExecStart=/bin/sh -c 'echo er >> %S/a/db'\n",
    );
    assert_eq!(world.systemctl(&["start", "a.service"]).0, 0, "{}", world.log_of("a.service"));
    assert_eq!(fs::read_to_string(root.join("lib/a/db")).expect("it stays"), "older\n");
    assert_eq!(["lib/a", "cache/a", "log/a", "run/a"].map(is_open), [false, false, false, true]);
    assert_eq!(fs::read_dir(root.join("lib/hostos/dynamic-users")).expect("it exists").count(), 1);
}

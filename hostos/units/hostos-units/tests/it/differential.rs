//! Runs the same units and commands under systemd 252 and under our supervisor.
//!
//! `cases/NAME.expected` holds what systemd did. It was recorded with `cargo nextest run -p hostos-units --run-ignored
//! all systemd_is_recorded` on Debian 12 with the package systemd. That test runs systemd as PID 1 of its own
//! namespaces (`systemd-boot.sh`).
//!
//! `cases/differences.txt` lists every difference with its reason. The test fails if a difference is not listed, or if
//! a listed difference no longer occurs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::case::{Case, Subject};
use crate::world::World;

#[test]
#[ignore = "rewrites the recordings"]
fn systemd_is_recorded() {
    let world = World::systemd().expect("systemd in namespaces");
    for case in selected() {
        fs::write(case.recording(), play(&case, &world).join("\n") + "\n").expect("write");
    }
}

#[test]
fn ours_does_what_systemd_does() {
    let Some(world) = World::ours("diff") else { return };
    let problems: Vec<_> = selected().iter().flat_map(|case| case.check(&play(case, &world))).collect();
    assert!(problems.is_empty(), "{problems:#?}");
}

/// Returns the cases whose name contains `$UNITS_CASE`, or all cases if the variable is unset.
fn selected() -> Vec<Case> {
    let only = std::env::var("UNITS_CASE").unwrap_or_default();
    let cases: Vec<_> = Case::all().into_iter().filter(|case| case.name.contains(&only)).collect();
    assert!(!cases.is_empty(), "no case has `{only}` in its name");
    cases
}

/// Runs the script and returns one line for each observation.
fn play(case: &Case, world: &World) -> Vec<String> {
    let dir = case.dir();
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).expect("a directory for the case");
    let say = format!("#!/bin/sh\necho \"$@\" >> {}/log\n", dir.display());
    fs::write(dir.join("say"), say).expect("write");
    fs::set_permissions(dir.join("say"), std::os::unix::fs::PermissionsExt::from_mode(0o755)).expect("chmod");
    for (name, text) in &case.units {
        let path = world.units.join(name);
        fs::create_dir_all(path.parent().expect("has one")).expect("a directory for units");
        fs::write(path, text).expect("write");
    }
    world.systemctl(&["daemon-reload"]);
    let seen = case.play(&mut Live { world });
    clean(case, world);
    seen
}

fn clean(case: &Case, world: &World) {
    let names: Vec<&str> =
        case.units.iter().map(|(name, _)| name.as_str()).filter(|name| !name.contains('/')).collect();
    for name in &names {
        world.systemctl(&["kill", "-s", "KILL", name]);
        world.systemctl(&["stop", name]);
    }
    for (name, _) in &case.units {
        let _ = fs::remove_file(world.units.join(name));
    }
    for name in names {
        world.systemctl(&["reset-failed", name]);
    }
    world.systemctl(&["daemon-reload"]);
    let _ = fs::remove_dir_all(case.dir());
}

/// A running supervisor, with real files and time.
struct Live<'a> {
    world: &'a World,
}

impl Subject for Live<'_> {
    fn systemctl(&mut self, arguments: &[&str]) -> i32 {
        self.world.systemctl(arguments).0
    }

    fn property(&mut self, unit: &str, key: &str) -> String {
        self.world.property(unit, key)
    }

    fn sleep(&mut self, span: Duration) {
        std::thread::sleep(span);
    }

    fn read(&self, path: &Path) -> String {
        fs::read_to_string(path).unwrap_or_default()
    }

    fn write(&mut self, path: &Path, text: &str) {
        fs::write(path, text).expect("write");
    }

    fn remove(&mut self, path: &Path) {
        let _ = fs::remove_file(path);
    }
}

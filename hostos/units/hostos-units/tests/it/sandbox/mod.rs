//! Tests what a process can do under every pair of the sandbox keys in `keys.txt`, both as root and with `User=`. The
//! results are compared with systemd 252.
//!
//! `systemd.txt` has a line for each pair: the two names, and what `probe.sh` printed for each user. To record it, run
//! `cargo nextest run -p hostos-units --run-ignored all sandbox::systemd_is_recorded`.

use std::fs;
use std::process::Command;

use unit_file::glob::matches;

use crate::world::World;

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/sandbox");
const USERS: [&str; 2] = ["", "nobody"];

#[test]
#[ignore = "rewrites the recording"]
fn systemd_is_recorded() {
    assert!(prepare());
    let world = World::systemd().expect("systemd in namespaces");
    fs::write(format!("{DIR}/systemd.txt"), observe(&world, |_| true).join("\n") + "\n").expect("write");
}

#[test]
fn each_key_with_a_strict_system_allows_what_systemd_allows() {
    compare(|first| first == "strict");
}

#[test]
fn every_pair_of_keys_allows_what_systemd_allows() {
    compare(|_| true);
}

fn compare(selects: fn(&str) -> bool) {
    if !prepare() {
        return;
    }
    let Some(world) = World::ours("sandbox") else { return };
    let recorded = read("systemd.txt");
    let recorded: Vec<_> =
        recorded.lines().filter(|line| line.split(' ').next().is_some_and(selects)).collect();
    let seen = observe(&world, selects);
    assert!(seen.len() == recorded.len() && !seen.is_empty(), "the recording is out of date");
    let found: Vec<_> =
        recorded.iter().zip(&seen).flat_map(|(theirs, ours)| differences(theirs, ours)).collect();
    let listed = read("differences.txt");
    let listed: Vec<_> = listed.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let unknown: Vec<_> =
        found.iter().filter(|line| !listed.iter().any(|pattern| matches(pattern, line))).collect();
    assert!(unknown.is_empty(), "not in differences.txt: {unknown:#?}");
    for pattern in listed.into_iter().filter(|line| line.split(' ').next().is_some_and(selects)) {
        assert!(found.iter().any(|line| matches(pattern, line)), "no longer so: {pattern}");
    }
}

/// Compares systemd's line of results for a pair of sandbox keys with ours. Returns the differences in the format of
/// `differences.txt`.
fn differences(theirs: &str, ours: &str) -> Vec<String> {
    let pair = theirs.split(' ').take(2).collect::<Vec<_>>().join(" ");
    let mut found = Vec::new();
    for (theirs, ours) in theirs.split(' ').zip(ours.split(' ')).skip(2) {
        assert_eq!(theirs.len(), ours.len(), "{pair}: systemd {theirs}, ours {ours}");
        for (path, (theirs, ours)) in read("paths.txt").lines().zip(theirs.chars().zip(ours.chars())) {
            if theirs != ours {
                found.push(format!("{pair} {path} {theirs} {ours}"));
            }
        }
    }
    found
}

/// Gives this test its own mount namespace, and creates the files that the sandbox keys refer to. Returns false if the
/// namespace cannot be created.
fn prepare() -> bool {
    if !test_kit::own_mounts() {
        return false;
    }
    assert!(Command::new("sh").arg("files.sh").current_dir(DIR).status().expect("sh runs").success());
    true
}

/// Runs `probe.sh` under pairs of sandbox keys, and returns one line of results per pair. A pair is run only if
/// `selects` returns true for its first key. Each key is also paired with itself.
fn observe(world: &World, selects: fn(&str) -> bool) -> Vec<String> {
    let keys = read("keys.txt");
    let keys: Vec<_> = keys.lines().filter_map(|line| line.split_once(' ')).collect();
    let mut lines = Vec::new();
    for (index, first) in keys.iter().enumerate().filter(|(_, key)| selects(key.0)) {
        let name =
            |second: usize, user: &str| format!("p{}x{index}x{second}{user}.service", std::process::id());
        let mut arguments = vec!["start".to_owned()];
        for (number, second) in keys.iter().enumerate().skip(index) {
            let settings = format!("{} {}", first.1, second.1).replace(' ', "\n");
            for user in USERS {
                let common = "Type=oneshot\nExecStart=/bin/sh /srv/probe.sh\nStandardOutput=file:/srv/out/%n";
                world.write_unit(
                    &name(number, user),
                    &format!("[Service]\n{common}\nUser={user}\n{settings}\n"),
                );
                arguments.push(name(number, user));
            }
        }
        world.systemctl(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        for (number, second) in keys.iter().enumerate().skip(index) {
            let results = USERS.map(|user| outcome(world, &name(number, user)));
            lines.push(format!("{} {} {}", first.0, second.0, results.join(" ")));
        }
    }
    lines
}

/// Returns the probe's output, or else its exit code.
fn outcome(world: &World, unit: &str) -> String {
    match fs::read_to_string(format!("/srv/out/{unit}")).unwrap_or_default().strip_prefix('=') {
        Some(letters) => letters.to_owned(),
        None => world.property(unit, "ExecMainStatus"),
    }
}

fn read(name: &str) -> String {
    fs::read_to_string(format!("{DIR}/{name}")).expect("a file of the test")
}

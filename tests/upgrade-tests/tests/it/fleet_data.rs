//! Tests that units stored by earlier releases keep their text and run again.

use std::collections::BTreeMap;
use std::process::Command;

use fleet_testbed::eventually;
use serde_json::{Value, json};
use test_kit::equal;
use upgrade_tests::{Machine, TIMEOUT, current_build, isolate, released_by, store_member};

#[test]
fn units_of_099d3b7_open_whole_and_run_again() {
    open_whole_and_run_again("099d3b7");
}

#[test]
fn units_of_8b7df3c8_open_whole_and_run_again() {
    open_whole_and_run_again("8b7df3c8");
}

#[test]
fn units_of_b5a5d753_open_whole_and_run_again() {
    open_whole_and_run_again("b5a5d753");
}

#[test]
fn units_of_25b80520_open_whole_and_run_again() {
    open_whole_and_run_again("25b80520");
}

#[test]
fn units_of_2ee22a2e_open_whole_and_run_again() {
    open_whole_and_run_again("2ee22a2e");
}

fn open_whole_and_run_again(release: &str) {
    let released = |name| released_by(release, name);
    let Some(dir) = isolate() else { return };
    let mut tar = Command::new("tar");
    tar.args(["--zstd", "-xf"]).arg(released("fleet.tar.zst")).current_dir(&dir);
    assert!(tar.status().unwrap().success());
    let expected = std::fs::read(released("fleet.expected.json")).unwrap();
    let expected: Value = serde_json::from_slice(&expected).unwrap();
    let _store = store_member(&current_build(), &dir.path().join("store"), 1, 1);
    let boot = |(id, metadata): (&String, &Value)| {
        Machine::boot(&current_build(), id, &format!("role={}", metadata["role"].as_str().unwrap()), 1)
    };
    let machines: Vec<Machine> = expected["machines"].as_object().unwrap().iter().map(boot).collect();

    let recorded = expected["seen"]["states"].as_object().unwrap().iter();
    let recorded: BTreeMap<String, Vec<Value>> = recorded
        .map(|(unit, by_machine)| (unit.clone(), by_machine.as_object().unwrap().values().cloned().collect()))
        .collect();
    // The archive already contains state reports, so they do not prove that the agents work. Wait for the ledgers,
    // which an agent writes only after it has read the schedule.
    for ledger in machines[..3].iter().map(|machine| machine.socket.with_file_name("fleet/ledger.json")) {
        eventually("the agent has loaded units", TIMEOUT, || ledger.exists());
    }
    eventually("states are as recorded", TIMEOUT, || equal!(states(&machines[0]), recorded));
    eventually("units are as recorded", TIMEOUT, || equal!(units(&machines[0]), expected["seen"]["units"]));
    if let Some(later) = expected.get("later") {
        check_policies_and_drains(&machines[0], later);
    }
}

fn check_policies_and_drains(machine: &Machine, expected: &Value) {
    let policy = |it: &Value| (it["name"].as_str().unwrap().to_owned(), it["policy"].clone());
    let policies: Value = machine.list("autoscale", "autoscalers").iter().map(policy).collect();
    assert_eq!(policies, expected["policies"]);
    let previous = format!("previous/{}", expected["previous"]["name"].as_str().unwrap());
    assert_eq!(json!(machine.list(&previous, "options")), expected["previous"]["options"]);
    let draining = |all: &[Value]| -> Vec<Value> {
        all.iter().filter(|it| it["draining"] == true).map(|it| it["id"].clone()).collect()
    };
    let recorded = draining(expected["machines"].as_array().unwrap());
    eventually("the same machine drains", TIMEOUT, || {
        equal!(draining(&machine.list("machines", "machines")), recorded)
    });
}

fn states(machine: &Machine) -> BTreeMap<String, Vec<Value>> {
    let mut states = BTreeMap::<_, Vec<_>>::new();
    for state in machine.list("state", "states") {
        let fields =
            ["systemdLoadState", "systemdActiveState", "systemdSubState", "hash"].map(|it| &state[it]);
        states.entry(state["name"].as_str().unwrap().to_owned()).or_default().push(json!(fields));
    }
    states
}

fn units(machine: &Machine) -> Value {
    let entry = |unit: &Value| {
        let options = unit["options"].as_array().unwrap().iter();
        let options: Value = options.map(|it| json!([it["section"], it["name"], it["value"]])).collect();
        let entry =
            json!({"current": unit["currentState"], "desired": unit["desiredState"], "options": options});
        (unit["name"].as_str().unwrap().to_owned(), entry)
    };
    machine.list("units", "units").iter().map(entry).collect()
}

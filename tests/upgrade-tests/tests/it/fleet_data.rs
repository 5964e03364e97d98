//! Units that the previous release stored keep their text and run again.

use std::collections::BTreeMap;
use std::process::Command;

use fleet_testbed::eventually;
use serde_json::{Value, json};
use upgrade_tests::{Machine, TIMEOUT, current_build, isolate, released, store_member};

#[test]
fn stored_units_open_whole_and_run_again() {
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
    // The archive has reports of its own: only an agent that has read the schedule writes its ledger.
    for ledger in machines.iter().map(|machine| machine.socket.with_file_name("fleet/ledger.json")) {
        eventually("the agent has loaded units", TIMEOUT, || ledger.exists());
    }
    eventually("states are as recorded", TIMEOUT, || states(&machines[0]) == recorded);
    eventually("units are as recorded", TIMEOUT, || units(&machines[0]) == expected["seen"]["units"]);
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

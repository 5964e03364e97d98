//! Three machines go from the previous release to this build, one after another, under load.

mod swarm;
mod volumes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fleet_testbed::{call, eventually};
use kv_client::{Client, Config};
use serde_json::json;
use test_kit::equal;
use upgrade_tests::{Machine, TIMEOUT, client_url, current_build, isolate, store_member};

const UNITS: usize = 6;
/// The timeout for moving a stopped machine's units. A move has to wait for an election and for the machine's lease to
/// expire, and a new leader may restart each of these waits once. The timeout is twice that total, to allow for load.
const LONGEST_MOVE: Duration = Duration::from_secs(30);

/// The revision of each key whose write was acknowledged.
type Acknowledged = Arc<Mutex<BTreeMap<String, i64>>>;

#[test]
fn a_rolling_upgrade_loses_no_write_and_no_unit() {
    let Some(previous) = previous_release() else { return };
    let Some(dir) = isolate() else { return };
    let boot = |programs: &Path, number: usize| {
        let store = store_member(programs, &dir.path().join(format!("n{number}")), number, 3);
        (Machine::boot(programs, &format!("m{number}"), "", 3), store)
    };
    let mut machines: Vec<_> = (1..=3).map(|number| boot(&previous, number)).collect();
    eventually("three machines", TIMEOUT, || equal!(machines[0].0.list("machines", "machines").len(), 3));
    (0..UNITS).for_each(|unit| submit(&machines[0].0, unit));
    eventually("all units run", TIMEOUT, || equal!(placement(&machines[0].0).len(), UNITS));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let acknowledged = Acknowledged::default();
    let writers: Vec<_> = (1..=3).map(|member| runtime.spawn(write(member, acknowledged.clone()))).collect();
    let wait_for_writes = |member: usize| {
        let prefix = format!("load/{member}/");
        let count = || acknowledged.lock().unwrap().keys().filter(|key| key.starts_with(&prefix)).count();
        let goal = count() + 50;
        eventually(&format!("member {member} takes writes"), TIMEOUT, || count() >= goal);
    };
    for number in 1..=3 {
        wait_for_writes(number);
        let id = format!("m{number}");
        let before = placement(&machines[0].0);
        drop(machines.remove(0));
        let mut after = BTreeMap::new();
        let down = eventually("its units run elsewhere", LONGEST_MOVE, || {
            after = placement(&machines[0].0);
            after.len() == UNITS && after.values().all(|machine| *machine != id)
        });
        println!("units of {id} moved in {down:.1?}");
        for (unit, machine) in before.iter().filter(|(_, machine)| **machine != id) {
            assert_eq!(&after[unit], machine, "{unit} moved without need");
        }
        machines.push(boot(&current_build(), number));
        eventually("it is back", TIMEOUT, || equal!(machines[2].0.list("machines", "machines").len(), 3));
        wait_for_writes(number);
    }
    writers.iter().for_each(tokio::task::JoinHandle::abort);

    let acknowledged = acknowledged.lock().unwrap().clone();
    for member in 1..=3 {
        let stored = runtime.block_on(async { client(member).get_prefix("load/").await }).unwrap().kvs;
        let stored: BTreeMap<&[u8], i64> = stored.iter().map(|kv| (&kv.key[..], kv.mod_revision)).collect();
        for (key, revision) in &acknowledged {
            assert_eq!(stored.get(key.as_bytes()), Some(revision), "{key} on member {member}");
        }
    }
    println!("{} acknowledged writes are on every member", acknowledged.len());
}

/// Returns the directory with the previous release's programs, or `None` if the test must be skipped.
fn previous_release() -> Option<PathBuf> {
    let programs = std::env::var_os("PREVIOUS_RELEASE").map(PathBuf::from);
    if programs.is_none() {
        must_run::skip("needs the previous release: `cargo xtask test --system rolling`");
    }
    programs
}

fn client(member: usize) -> Client {
    Client::new(Config::new([client_url(member)])).unwrap()
}

async fn write(member: usize, acknowledged: Acknowledged) {
    let client = client(member);
    for number in 0..20_000 {
        let key = format!("load/{member}/{number}");
        if let Ok(revision) = client.put(key.clone(), "value").await {
            acknowledged.lock().unwrap().insert(key, revision);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn submit(machine: &Machine, number: usize) {
    let options = json!([{"section": "Service", "name": "ExecStart", "value": "/bin/sleep 600"}]);
    let body = json!({"desiredState": "launched", "options": options}).to_string();
    let path = format!("/fleet/v1/units/app{number}.service");
    let answer = call(&machine.socket, "PUT", &path, &["Content-Type: application/json"], &body);
    assert_eq!(answer.status, 201, "{answer:?}");
}

/// The machine of each running unit.
fn placement(machine: &Machine) -> BTreeMap<String, String> {
    let mut placement = BTreeMap::new();
    for state in machine.list("state", "states").iter().filter(|it| it["systemdSubState"] == "running") {
        let [unit, machine] = ["name", "machineID"].map(|field| state[field].as_str().unwrap().to_owned());
        assert_eq!(placement.insert(unit, machine), None, "runs twice: {state}");
    }
    placement
}

//! Tests outages in which a machine is lost and returns, the store is down, or daemons are replaced.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fleet_testbed::{Deed, What, eventually};
use test_kit::{contains, equal};

use crate::world::{PLAIN, World};

/// The time within which a lost machine's units must be running elsewhere.
pub(crate) const TAKEN_OVER: Duration = Duration::from_secs(10);

pub(crate) fn six_units(world: &World) -> BTreeSet<String> {
    let units: BTreeSet<String> = (1..=6).map(|n| format!("u{n}.service")).collect();
    units.iter().for_each(|unit| world.put(unit, PLAIN, "launched"));
    world.all_run(&units);
    units
}

/// Asserts that nothing was started, stopped or moved after `since`.
pub(crate) fn assert_calm(world: &World, since: Instant) {
    for machine in &world.machines {
        let deeds = machine.deeds_since(since);
        assert!(deeds.is_empty(), "{}: {deeds:#?}", machine.id);
    }
}

#[test]
fn a_killed_daemons_units_run_elsewhere_and_it_is_fenced_when_it_returns() {
    let Some(mut world) = World::start(3) else { return };
    let units = six_units(&world);
    // Kill each daemon in turn, so that the scheduler's own machine is covered too.
    for lost in 0..3 {
        let its: Vec<&String> = units.iter().filter(|unit| world.runners(unit) == [lost]).collect();
        assert!(!its.is_empty(), "the machine has units");
        world.machines[lost].kill();
        let took = eventually("its units run elsewhere", TAKEN_OVER, || {
            its.iter().all(|unit| world.runners(unit).iter().any(|machine| *machine != lost))
        });
        println!("m{} lost: its {} units ran elsewhere after {took:?}", lost + 1, its.len());
        // The killed daemon's units keep running, since nothing stopped them. Add a unit for it to start when it
        // returns.
        assert!(its.iter().all(|unit| world.runners(unit).contains(&lost)));
        let new = format!("new{lost}.service");
        world.put(&new, &format!("{PLAIN}[X-Fleet]\nGlobal=true\n"), "launched");
        let returned = Instant::now();
        world.machines[lost].start();
        eventually("it has the new unit", TAKEN_OVER, || world.runners(&new).contains(&lost));
        let deeds = world.machines[lost].deeds_since(returned);
        assert_fenced(&deeds, &its);
        world.all_run(&units);
        // Prepare the next round: the returned machine has the fewest units, so it gets some again.
        rebalance(&world, &units);
    }
}

/// Asserts that a machine stopped all the units in `lost`, which have moved to other machines, before it started any
/// unit.
pub(crate) fn assert_fenced(deeds: &[Deed], lost: &[&String]) {
    let at = |what: What, unit: &str| deeds.iter().position(|deed| deed.what == what && deed.unit == unit);
    let first_start =
        deeds.iter().position(|deed| deed.what == What::Started).expect("something was started");
    for unit in lost {
        let stopped = at(What::Stopped, unit).unwrap_or_else(|| panic!("{unit} was not stopped: {deeds:#?}"));
        assert!(stopped < first_start, "{unit} was stopped too late: {deeds:#?}");
        assert_eq!(at(What::Started, unit), None, "{unit} was started again: {deeds:#?}");
    }
}

fn rebalance(world: &World, units: &BTreeSet<String>) {
    units.iter().for_each(|unit| world.set_target(unit, "inactive"));
    eventually("all are gone", TAKEN_OVER, || units.iter().all(|unit| world.runners(unit).is_empty()));
    units.iter().for_each(|unit| world.set_target(unit, "launched"));
    world.all_run(units);
}

#[test]
fn a_store_that_is_gone_stops_and_moves_nothing() {
    let Some(world) = World::start(3) else { return };
    let units = six_units(&world);
    let places = |world: &World| units.iter().map(|unit| world.runners(unit)).collect::<Vec<_>>();
    let before = places(&world);
    let began = Instant::now();
    world.etcd.pause();
    std::thread::sleep(Duration::from_secs(20));
    assert_calm(&world, began);
    let answer = world.any().call("GET", "/units", "");
    assert_eq!(answer.status, 503, "{answer:?}");
    world.etcd.resume();
    // Wait longer than every lease and every timeout.
    std::thread::sleep(Duration::from_secs(15));
    assert_calm(&world, began);
    assert_eq!(places(&world), before);
    eventually("all machines are back", TAKEN_OVER, || {
        world.get("/machines")["machines"].as_array().is_some_and(|all| all.len() == 3)
    });
    eventually("all states are back", TAKEN_OVER, || {
        world.get("/state")["states"].as_array().is_some_and(|all| all.len() == 6)
    });
    world.put("after.service", PLAIN, "launched");
    world.runner("after.service");
}

#[test]
fn replacing_all_daemons_stops_nothing() {
    let Some(mut world) = World::start(3) else { return };
    let units = six_units(&world);
    let began = Instant::now();
    for machine in &mut world.machines[..3] {
        machine.terminate();
        std::thread::sleep(Duration::from_millis(500));
        machine.start();
        std::thread::sleep(Duration::from_secs(2));
    }
    std::thread::sleep(Duration::from_secs(10));
    assert_calm(&world, began);
    world.all_run(&units);
    eventually("all states are told", TAKEN_OVER, || {
        world.get("/state")["states"].as_array().is_some_and(|all| all.len() == 6)
    });
    world.put("after.service", PLAIN, "launched");
    world.runner("after.service");
}

/// A control group like that of a service, which is removed on drop.
struct Service {
    cgroup: PathBuf,
}

impl Service {
    /// Creates the control group, or returns `None` if that is not possible.
    fn new(name: &str) -> Option<Self> {
        let roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(PathBuf::from);
        let root = roots.into_iter().find(|root| root.join("cgroup.controllers").exists())?;
        let group = root.join(format!("fleet-{}", std::process::id())).join(name);
        if std::fs::create_dir_all(&group).is_ok() {
            return Some(Self { cgroup: group });
        }
        fleet_testbed::skip("needs a cgroup v2 that can be written");
        None
    }

    /// Returns the command prefix that runs a program in the control group.
    fn behind(&self) -> Vec<String> {
        let script = format!("echo 0 > {}/cgroup.procs && exec \"$@\"", self.cgroup.display());
        ["sh", "-c", &script, "sh"].map(str::to_owned).into()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        for group in self.cgroup.ancestors().take(2) {
            let _ = std::fs::remove_dir(group);
        }
    }
}

#[test]
fn a_service_that_is_stopped_takes_its_units_along_and_one_that_restarts_does_not() {
    let Some(service) = Service::new("fleet.service") else { return };
    let Some(mut world) = World::start(1) else { return };
    world.add(service.behind(), |_| Vec::new());
    eventually("both are there", TAKEN_OVER, || {
        world.get("/machines")["machines"].as_array().is_some_and(|all| all.len() == 2)
    });
    let units = six_units(&world);
    let its = world.machines[1].supervisor.running();
    assert_eq!(its.len(), 3);

    world.machines[1].supervisor.set_job("fleet.service", "restart");
    let began = Instant::now();
    world.machines[1].terminate();
    world.machines[1].start();
    assert_calm(&world, began);

    world.machines[1].supervisor.set_job("fleet.service", "stop");
    world.machines[1].terminate();
    assert!(world.machines[1].supervisor.running().is_empty(), "they stopped before the daemon ended");
    let left = world.get("/machines")["machines"].as_array().map(Vec::len);
    assert_eq!(left, Some(1), "nobody waits for the lease of a machine that took its leave");
    eventually("they run elsewhere", TAKEN_OVER, || equal!(world.machines[0].supervisor.running(), units));
    let last_stop =
        |deeds: Vec<Deed>| deeds.into_iter().rfind(|it| it.what == What::Stopped).expect("a stop").at;
    let stopped = last_stop(world.machines[1].deeds_since(began));
    let started = world.machines[0].deeds_since(began);
    assert!(started.iter().filter(|it| its.contains(&it.unit)).all(|it| it.at > stopped), "{started:#?}");
}

#[test]
fn a_start_that_a_daemon_did_not_finish_is_made_by_the_next() {
    let Some(mut world) = World::start(1) else { return };
    world.put("job.service", "[Service]\nExecStart=/bin/echo\n", "launched");
    eventually("the job has run", TAKEN_OVER, || {
        world.machines[0].supervisor.operations().iter().any(|deed| deed.what == What::Started)
    });
    world.machines[0].supervisor.lose_next_start("a.service");
    world.put("a.service", PLAIN, "launched");
    eventually("the start is under way", TAKEN_OVER, || world.machines[0].supervisor.has_lost_starts());
    world.machines[0].kill();
    let killed = Instant::now();
    world.machines[0].start();
    assert_eq!(world.runner("a.service"), 0);
    eventually("it is reported", TAKEN_OVER, || world.state_is("a.service", "m1", "active"));
    let deeds = world.machines[0].deeds_since(killed);
    assert!(deeds.iter().all(|deed| deed.unit == "a.service"), "{deeds:#?}");
}

#[test]
fn units_return_after_a_stop_of_the_service_that_was_cut_short() {
    let Some(service) = Service::new("fleet.service") else { return };
    let Some(mut world) = World::start(1) else { return };
    world.add(service.behind(), |_| Vec::new());
    for unit in ["quick.service", "slow.service"] {
        world.put(unit, &format!("{PLAIN}[X-Fleet]\nMachineID=m2\n"), "launched");
        assert_eq!(world.runner(unit), 1);
    }
    world.machines[1].supervisor.set_busy("slow.service", true);
    world.machines[1].supervisor.set_job("fleet.service", "stop");
    world.machines[1].signal("TERM");
    eventually("the quick one stops", TAKEN_OVER, || world.runners("quick.service").is_empty());
    world.machines[1].kill();
    world.machines[1].start();
    assert_eq!(world.runner("quick.service"), 1);
}

#[test]
fn a_machine_that_has_anothers_id_runs_nothing() {
    let Some(mut world) = World::start(1) else { return };
    if !test_kit::can_unshare(&["-m"]) {
        return;
    }
    world.put("a.service", PLAIN, "launched");
    assert_eq!(world.runner("a.service"), 0);
    // Simulate a different machine by giving the daemon a different boot id.
    let script = "echo another > boot; mount --bind boot /proc/sys/kernel/random/boot_id; exec \"$@\"";
    let script = format!("cd {}; {script}", world.machines[0].dir.display());
    let behind = ["unshare", "-m", "sh", "-ec", &script, "sh"].map(str::to_owned).into();
    world.add(behind, |_| vec!["machine_id=m1".into()]);
    let refused = world.machines[1].call("GET", "/machines", "");
    assert_eq!(refused.status, 503, "{refused:?}");
    let message = refused.message();
    assert!(
        message.starts_with("fleet server unable to communicate with etcd: this machine's id is registered"),
        "{message}"
    );
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(world.runners("a.service"), [0]);
    // When the first machine is gone for good, the id is free.
    world.machines[0].kill();
    eventually("the other takes its place", TAKEN_OVER * 2, || equal!(world.runners("a.service"), [0, 1]));
}

#[test]
fn a_daemon_that_reloads_keeps_its_units_and_tells_its_new_metadata() {
    let Some(world) = World::start(1) else { return };
    world.put("a.service", PLAIN, "launched");
    world.runner("a.service");
    let began = Instant::now();
    let machine = &world.machines[0];
    std::fs::write(machine.dir.join("fleet.conf"), "metadata=\"zone=a\"\n").expect("writes");
    machine.hang_up();
    let zone = || world.get("/machines")["machines"][0]["metadata"]["zone"].clone();
    eventually("it tells its new metadata", TAKEN_OVER, || equal!(zone(), "a"));
    std::fs::write(machine.dir.join("fleet.conf"), "nonsense\n").expect("writes");
    machine.hang_up();
    eventually("it refuses nonsense", TAKEN_OVER, || contains(&machine.log(), "is not `key = value`"));
    assert_eq!(zone(), "a");
    assert_calm(&world, began);
}

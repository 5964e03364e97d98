//! Runs random units through random requests, crashes and delays, and checks the invariants after every event.
//!
//! Set `UNITS_SEEDS=100000` to run more seeds, or `UNITS_SEED=n` to repeat one seed.

use std::path::Path;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use units_api::{JobMode, JobState, UnitState};
use units_core::exit::Exit;
use units_core::host::Host as _;
use units_core::{JobKind, UnitId};

use crate::fake::unit_path;
use crate::simulation::Simulation;

const STARTS: &[&str] = &[
    "ExecStart=/bin/sleep 900",
    "ExecStart=/bin/sh -c 'sleep 900 & trap \"\" TERM; sleep 900'",
    "ExecStart=/bin/sh -c 'sleep 0.3; exit 1'",
    "Type=exec\nExecStart=/bin/sleep 1",
    "Type=idle\nExecStart=/bin/sleep 900",
    "Type=oneshot\nExecStart=/bin/sleep 0.2\nExecStart=/bin/true",
    "Type=forking\nExecStart=/bin/sh -c 'sleep 900 & true'",
    "Type=forking\nPIDFile=/%n.pid\nExecStart=/bin/sh -c 'sleep 900 & echo $! > /%n.pid'",
    "Type=notify\nExecStart=/bin/sh -c 'sleep 0.2; systemd-notify --ready; sleep 900'",
];
const STEPS: &[&str] =
    &["ExecCondition", "ExecStartPre", "ExecStartPost", "ExecReload", "ExecStop", "ExecStopPost"];
const COMMANDS: &[&str] = &["/bin/true", "/bin/sleep 0.2", "/bin/sleep 0.2", "/bin/false", "/bin/sleep 900"];
const SETTINGS: &[&str] = &[
    "",
    "Restart=on-failure",
    "Restart=always",
    "RemainAfterExit=yes",
    "KillMode=mixed",
    "WatchdogSec=1",
    "RuntimeMaxSec=1",
];
const RELATIONS: &[&str] =
    &["Requires", "Wants", "BindsTo", "PartOf", "Requisite", "Conflicts", "OnFailure", "PropagatesReloadTo"];
/// The names and texts of extra units. Each test run uses three services and one unit from this list.
const OTHERS: &[(&str, &str)] = &[
    ("d.target", ""),
    ("a.timer", "[Timer]\nOnActiveSec=0.1\nOnUnitInactiveSec=1"),
    ("a.socket", "[Socket]\nListenStream=80"),
    ("a.path", "[Path]\nPathChanged=/dev/d"),
    ("d.mount", "[Mount]\nWhat=/dev/d\nTimeoutSec=1"),
    ("dev-d.swap", "[Swap]\nWhat=/dev/d\nTimeoutSec=1"),
];
const JOBS: &[JobKind] = &[
    JobKind::Start,
    JobKind::Start,
    JobKind::Start,
    JobKind::Stop,
    JobKind::Restart,
    JobKind::TryRestart,
    JobKind::Reload,
];

#[test]
fn random_histories_keep_the_invariants() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = number("UNITS_SEED").map_or(0..number("UNITS_SEEDS").unwrap_or(1000), |seed| seed..seed + 1);
    let fails = |seed: &u64| std::panic::catch_unwind(|| History::new(*seed).run()).is_err();
    let failed: Vec<_> = seeds.filter(fails).take(5).collect();
    assert!(failed.is_empty(), "failing seeds: {failed:?}");
}

struct History {
    random: SmallRng,
    simulation: Simulation,
    /// The units under test. To avoid cycles, a unit is ordered only after units that precede it in this list.
    units: Vec<(&'static str, UnitId)>,
    /// The relations, each as unit, key and other unit.
    relations: Vec<[&'static str; 3]>,
    /// The queue at the last check.
    jobs: Vec<JobState>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let (fourth, section) = pick(&mut random, OTHERS);
        let names = [fourth, "a.service", "b.service", "c.service"];
        let mut files = Vec::new();
        let mut relations = Vec::new();
        for (index, name) in names.into_iter().enumerate() {
            let mut text = "[Unit]\nDefaultDependencies=no\n".to_owned();
            for (at, other) in names.into_iter().enumerate().filter(|(at, _)| *at != index) {
                let order = (at < index && random.random()).then_some("After");
                for key in
                    order.into_iter().chain(random.random_bool(0.3).then(|| pick(&mut random, RELATIONS)))
                {
                    text += &format!("{key}={other}\n");
                    relations.push([name, key, other]);
                }
            }
            files.push((name, if index == 0 { text + section } else { text + &service(&mut random) }));
        }
        let mut simulation = Simulation::new(&files);
        let units = names.map(|name| (name, simulation.id(name))).to_vec();
        Self { random, simulation, units, relations, jobs: Vec::new() }
    }

    fn run(mut self) {
        for _ in 0..25 {
            self.act();
            self.simulation.units.dispatch();
            self.check();
            let pause = Duration::from_millis(pick(&mut self.random, &[0, 1, 100, 700]));
            let until = self.simulation.units.host.now.after(pause);
            while self.simulation.step(until) {
                self.check();
            }
            self.check_processes();
        }
        let took = self.simulation.shut_down();
        assert!(took < Duration::from_secs(30), "the shutdown outlasts all timeouts: {took:?}");
        self.check_processes();
    }

    fn act(&mut self) {
        let (name, id) = pick(&mut self.random, &self.units);
        let units = &mut self.simulation.units;
        let victim = units.host.processes.keys().copied().choose(&mut self.random);
        units.host.out_of_processes = self.random.random_bool(0.03);
        match (self.random.random_range(0..30), victim) {
            (0..3, Some(pid)) => units.host.end_process(pid, Exit::Code(self.random.random_range(0..2))),
            (3, Some(pid)) => {
                units.host.oom_kills.extend(units.host.processes[&pid].cgroup.clone());
                units.host.kill(pid, libc::SIGKILL);
            }
            (4, _) => units.reset_failed(&[]).unwrap(),
            (5 | 6, _) => units.host.write(Path::new("/dev/d"), ""),
            (7, _) => {
                let text = units.host.files.get_mut(&unit_path(name)).unwrap();
                if let Some(at) = text.find("[Service]") {
                    text.replace_range(at.., &service(&mut self.random));
                }
                units.host.journal.push(format!("> edit {name}"));
                units.daemon_reload();
            }
            (8..20, _) if units.host.listening.contains(&id) => units.socket_ready(id),
            _ => {
                let kind = pick(&mut self.random, JOBS);
                let mode = pick(&mut self.random, &[JobMode::Replace, JobMode::Replace, JobMode::Fail]);
                units.host.journal.push(format!("> {kind:?} {name} ({mode:?})"));
                let _ = self.simulation.request(name, kind, mode);
            }
        }
    }

    fn check(&mut self) {
        let units = &self.simulation.units;
        let jobs = units.job_states();
        let states: Vec<_> = self.units.iter().map(|(_, id)| units.describe(*id)).collect();
        for state in &states {
            let count = jobs.iter().filter(|job| job.unit == state.name).count();
            assert_eq!(count, usize::from(!state.job.is_empty()), "a unit has at most one job, and knows it");
            let reported = units.host.reported.get(&state.name).map_or("dead", |state| &state.sub);
            assert_eq!(reported, state.sub, "subscribers missed a change of {}", state.name);
        }
        let changing = states.iter().any(|state| state.active.ends_with("ing"));
        assert!(jobs.is_empty() || changing, "jobs wait for nothing: {jobs:?}");
        assert!(!changing || units.next_deadline().is_some(), "a transition has no deadline");
        for [unit, key, other] in &self.relations {
            let state = |name: &str| states.iter().find(|state| state.name == name).unwrap();
            let own = state(unit);
            let others = state(other);
            match *key {
                _ if own.load != "loaded" => {}
                "After" => {
                    self.check_order(&jobs, "start", other, unit);
                    self.check_order(&jobs, "stop", unit, other);
                }
                "BindsTo" if jobs.is_empty() => {
                    assert!(own.active != "active" || !is_down(others), "{unit} outlives {other}")
                }
                _ => {}
            }
        }
        self.jobs = jobs;
    }

    /// Checks that the job of `second` did not begin while a job of `first` was queued.
    fn check_order(&self, jobs: &[JobState], kind: &str, first: &str, second: &str) {
        let job = |unit: &str| jobs.iter().find(|job| job.unit == unit && job.kind == kind);
        if let (Some(earlier), Some(later)) = (job(first), job(second)) {
            let began = later.state == "running" && !self.jobs.contains(later);
            assert!(!began || !self.jobs.contains(earlier), "{kind} of {second} overtook {first}");
        }
    }

    /// Checks the invariants about processes, which hold once all exits have been reported.
    fn check_processes(&self) {
        let units = &self.simulation.units;
        for (name, id) in &self.units[1..] {
            let state = units.describe(*id);
            let pids = units.host.members(&Path::new("/cgroup").join(name));
            assert!(!is_down(&state) || pids.is_empty(), "{name} is down but has processes");
            assert!(state.sub != "running" || !pids.is_empty(), "{name} runs without a process");
        }
        let tasks = units.host.processes.values().filter(|process| process.cgroup.is_none());
        assert!(tasks.count() <= 1, "one mount or swap unit has several processes");
    }
}

fn service(random: &mut SmallRng) -> String {
    let mut text = format!("[Service]\nTimeoutSec=1\n{}\n{}\n", pick(random, STARTS), pick(random, SETTINGS));
    for step in STEPS {
        if random.random_bool(0.3) {
            text += &format!("{step}={}\n", pick(random, COMMANDS));
        }
    }
    text
}

fn pick<T: Copy>(random: &mut SmallRng, choices: &[T]) -> T {
    *choices.choose(random).unwrap()
}

fn is_down(state: &UnitState) -> bool {
    matches!(state.active.as_str(), "inactive" | "failed")
}

//! Runs random sequences of requests, exits, failures and crashes against a model of the engine and the kernel.
//!
//! Work that holds the lifecycle lock advances one step at a time, so that any other event can occur between two steps.
//! A failure prints its seed and the events that led to it.

use std::collections::{BTreeSet, VecDeque};

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::Error;
use crate::lifecycle::{Effect, Exit, Found, StopReason};
use crate::record::Record;
use crate::signal::{KILL, TERM};

const RUNS: u64 = 5000;
const EVENTS: usize = 120;
const RETRIES: u32 = 2;

#[derive(Debug, Clone, Copy)]
enum Event {
    Start,
    Stop(StopReason),
    StopTimeout,
    Kill(i32),
    Pause(bool),
    Remove {
        force: bool,
    },
    Exit(i32),
    /// The engine learns of an exit.
    Reap,
    Timer,
    /// The holder of the lock takes its next step.
    Step {
        fails: bool,
    },
    Crash {
        reboot: bool,
    },
}

const WEIGHTS: [(Event, u32); 20] = [
    (Event::Start, 24),
    (Event::Stop(StopReason::User), 4),
    (Event::Stop(StopReason::Restart), 2),
    (Event::Stop(StopReason::Shutdown), 2),
    (Event::StopTimeout, 6),
    (Event::Kill(KILL), 4),
    (Event::Kill(TERM), 2),
    (Event::Kill(1), 2),
    (Event::Pause(true), 10),
    (Event::Pause(false), 6),
    (Event::Remove { force: false }, 1),
    (Event::Remove { force: true }, 2),
    (Event::Exit(0), 10),
    (Event::Exit(3), 30),
    (Event::Reap, 40),
    (Event::Timer, 40),
    (Event::Step { fails: false }, 150),
    (Event::Step { fails: true }, 8),
    (Event::Crash { reboot: false }, 4),
    (Event::Crash { reboot: true }, 2),
];

/// Work that holds the lifecycle lock, or is queued for it.
enum Job {
    Start,
    Restart(u64),
    Prepare,
    Execute,
    Started,
    Freeze(bool),
    Frozen(bool),
    Perform(Vec<Effect>),
    Erase,
}

#[derive(Default, Clone, Copy)]
struct Process {
    pid: i32,
    executed: bool,
    frozen: bool,
    killed: bool,
    exit: Option<i32>,
}

/// The in-memory state that is lost when the engine crashes.
#[derive(Default)]
struct Volatile {
    jobs: VecDeque<Job>,
    timers: Vec<u64>,
    stops: Vec<u64>,
    watching: bool,
    removal_waits: bool,
    /// Whether a stop, kill or removal was accepted since a user last started the container.
    must_stay_down: bool,
}

#[derive(Default)]
struct World {
    record: Record,
    disk: Record,
    engine: Volatile,
    /// The container's process, which holds its network and cgroup until the clean-up.
    process: Option<Process>,
    seed: u64,
    history: Vec<Event>,
}

#[test]
fn random_event_sequences_keep_the_invariants() {
    let events: Vec<Event> =
        WEIGHTS.iter().flat_map(|(event, weight)| (0..*weight).map(|_| *event)).collect();
    let mut seen = BTreeSet::new();
    for seed in 0..RUNS {
        let mut world = World::new(seed);
        let mut random = StdRng::seed_from_u64(seed);
        while world.history.len() < EVENTS && !world.record.state.is_removed() {
            world.happen(*events.choose(&mut random).unwrap());
            seen.insert(world.record.state.status());
        }
        world.settle();
        world.check_at_rest();
        world.happen(Event::Remove { force: true });
        world.settle();
        assert!(world.record.state.is_removed(), "rm -f does not remove it");
    }
    assert_eq!(Vec::from_iter(seen), ["created", "exited", "paused", "removing", "restarting", "running"]);
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World::default();
        let host = &mut world.record.host;
        host.restart_policy.name =
            ["no", "no", "always", "unless-stopped", "on-failure"][seed as usize % 5].into();
        host.restart_policy.maximum_retry_count = RETRIES.into();
        host.auto_remove = seed.is_multiple_of(5);
        world.disk.clone_from(&world.record);
        world.seed = seed;
        world
    }

    fn now(&self) -> i64 {
        self.history.len() as i64
    }

    fn happen(&mut self, event: Event) {
        self.history.push(event);
        match event {
            Event::Start => self.engine.jobs.push_back(Job::Start),
            Event::Pause(paused) => self.engine.jobs.push_back(Job::Freeze(paused)),
            Event::Timer => self.engine.jobs.extend(self.engine.timers.pop().map(Job::Restart)),
            Event::Stop(reason) if self.record.state.is_running() => {
                self.engine.must_stay_down = true;
                self.engine.stops.push(self.record.state.exits);
                self.apply(|record| record.stop(reason, None));
            }
            Event::Stop(reason) => assert_eq!(self.record.stop(reason, None), []),
            Event::StopTimeout => {
                let exits = self.engine.stops.pop();
                self.apply(|record| exits.map(|exits| record.stop_timed_out(exits)).unwrap_or_default());
            }
            Event::Kill(signal) => {
                self.engine.must_stay_down |= self.record.state.is_running() && signal != 1;
                self.apply(|record| record.kill(signal).unwrap_or_default());
            }
            Event::Remove { force } => self.remove(force),
            Event::Exit(code) => self.end_process(code),
            Event::Reap => self.reap(),
            Event::Step { fails } => self.step(fails),
            Event::Crash { reboot } => self.crash(reboot),
        }
        if self.process.is_some_and(|process| process.killed) {
            self.end_process(137);
        }
        if self.record.state.is_stopped() && std::mem::take(&mut self.engine.removal_waits) {
            self.engine.jobs.push_back(Job::Erase);
        }
        self.check();
    }

    fn end_process(&mut self, code: i32) {
        if let Some(process) = self.process.as_mut().filter(|process| process.executed && !process.frozen) {
            process.exit.get_or_insert(code);
        }
    }

    fn reap(&mut self) {
        let Some(code) = self.process.and_then(|process| process.exit) else { return };
        if std::mem::take(&mut self.engine.watching) {
            let effects = self.record.exited(Exit { code, oom_killed: false, at: self.now() }, false);
            assert_eq!(self.record.state.exit_code(), code);
            self.engine.jobs.push_back(Job::Perform(effects));
        }
    }

    fn remove(&mut self, force: bool) {
        let Ok(effects) = self.record.remove(force) else { return };
        assert!(force || self.record.state.is_stopped(), "rm without -f is accepted while it runs");
        self.engine.removal_waits = true;
        self.engine.must_stay_down = true;
        self.apply(|_| effects);
    }

    fn step(&mut self, fails: bool) {
        let Some(job) = self.engine.jobs.pop_front() else { return };
        if let Some(next) = self.advance(job, fails) {
            self.engine.jobs.push_front(next);
        }
    }

    fn advance(&mut self, job: Job, fails: bool) -> Option<Job> {
        match job {
            Job::Start if self.record.start() == Ok(true) => {
                self.engine.must_stay_down = false;
                return Some(Job::Prepare);
            }
            Job::Restart(ticket) if self.record.restart_due(ticket) => {
                assert!(!self.engine.must_stay_down, "the policy restarts what was stopped");
                return Some(Job::Prepare);
            }
            Job::Prepare | Job::Execute if fails => {
                return Some(Job::Perform(self.record.start_failed(127, "failed")));
            }
            Job::Prepare => {
                let process = Process { pid: self.now() as i32, ..Process::default() };
                assert!(self.process.replace(process).is_none(), "a start before the last run's clean-up");
                self.record.prepared(process.pid, self.now());
                return Some(Job::Execute);
            }
            Job::Execute => {
                self.process.as_mut().unwrap().executed = true;
                return Some(Job::Started);
            }
            Job::Freeze(frozen) if self.record.check_pause(frozen).is_ok() => {
                self.process.as_mut().unwrap().frozen = frozen;
                return Some(Job::Frozen(frozen));
            }
            Job::Started => self.apply(Record::started),
            Job::Frozen(frozen) => self.apply(|record| record.set_paused(frozen)),
            Job::Perform(effects) => self.apply(|_| effects),
            Job::Erase => {
                assert!(self.process.is_none(), "its files are deleted while it has a process");
                self.apply(|record| {
                    record.removed(&if fails { Err(Error::internal("busy")) } else { Ok(()) })
                });
            }
            Job::Start | Job::Restart(_) | Job::Freeze(_) => {}
        }
        None
    }

    fn apply(&mut self, event: impl FnOnce(&mut Record) -> Vec<Effect>) {
        for effect in event(&mut self.record) {
            match effect {
                Effect::Emit(..) => {}
                Effect::Signal(signal) => {
                    assert!(signal == 1 || self.engine.must_stay_down, "a signal meant for an earlier run");
                    self.process.as_mut().expect("a process to signal").killed |= signal == KILL;
                }
                Effect::Thaw => self.process.as_mut().expect("a process to thaw").frozen = false,
                Effect::Watch => {
                    assert!(!std::mem::replace(&mut self.engine.watching, true), "watched twice")
                }
                Effect::CleanUp => {
                    let process = self.process.take().unwrap_or_default();
                    assert!(!process.executed || process.exit.is_some(), "a clean-up while it runs");
                    self.record.cleaned_up();
                }
                Effect::Save => self.disk = self.record.clone(),
                Effect::ScheduleRestart { ticket, .. } => self.engine.timers.push(ticket),
                Effect::Start => self.engine.jobs.push_back(Job::Start),
                Effect::AutoRemove => {
                    assert!(self.record.host.auto_remove, "removed without --rm");
                    self.remove(true);
                }
            }
        }
    }

    fn crash(&mut self, reboot: bool) {
        self.engine = Volatile::default();
        self.record = self.disk.clone();
        self.record.state = serde_json::from_value(serde_json::json!(self.disk.state)).unwrap();
        self.process = self.process.filter(|process| process.executed && !reboot);
        // Stop tracking a SIGKILL that is pending in a frozen process, because delivering it is up to the kernel.
        self.process.iter_mut().for_each(|process| process.killed = false);
        let now = self.now();
        let found = match self.process {
            Some(Process { exit: Some(code), .. }) => {
                Found::Exited(Exit { code, oom_killed: false, at: now })
            }
            Some(Process { pid, frozen, .. }) => Found::Running { pid, started_at: now, paused: frozen },
            None => Found::Nothing,
        };
        self.apply(|record| record.recover(found, now));
        self.apply(|record| record.resume().into_iter().collect());
    }

    /// Lets all pending work finish.
    fn settle(&mut self) {
        for _ in 0..EVENTS * 5 {
            let Volatile { jobs, timers, stops, .. } = &self.engine;
            let ended = self.process.is_some_and(|process| process.exit.is_some());
            if jobs.is_empty() && timers.is_empty() && stops.is_empty() && !ended {
                return;
            }
            for event in [Event::StopTimeout, Event::Reap, Event::Timer, Event::Step { fails: false }] {
                self.happen(event);
            }
        }
        panic!("it never comes to rest");
    }

    fn check(&self) {
        let state = &self.record.state;
        let process = self.process.unwrap_or_default();
        if state.is_alive() || (process.executed && process.exit.is_none()) {
            assert_eq!(state.pid(), process.pid, "the record and the kernel disagree");
        }
        match self.record.host.restart_policy.name.as_str() {
            "no" => assert!(!state.is_restarting(), "it restarts without a policy"),
            "on-failure" => {
                assert!(self.record.restart_count <= RETRIES, "more attempts than allowed");
                assert!(!state.is_restarting() || state.exit_code() != 0, "it restarts after a success");
            }
            _ => {}
        }
    }

    fn check_at_rest(&self) {
        let state = &self.record.state;
        let process = self.process.unwrap_or_default();
        assert!(!process.killed, "it survives SIGKILL");
        assert!(!state.is_restarting(), "it waits for a restart that is not scheduled");
        assert_eq!(state.is_removing(), state.is_removed(), "a removal is stuck");
        assert_eq!(state.is_alive(), self.process.is_some(), "a run was not cleaned up");
        assert_eq!(state.is_alive(), self.engine.watching);
        assert_eq!(state.is_paused(), process.frozen);
        assert_eq!(
            (self.disk.state.pid(), self.disk.state.is_running()),
            (state.pid(), state.is_running()),
            "the disk lags behind"
        );
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}: {:?}\n{:?}", self.seed, self.history, self.record.state);
        }
    }
}

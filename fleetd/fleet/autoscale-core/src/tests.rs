//! Tests the scaler against a simulated service whose load is spread evenly over its instances.

use std::time::Duration;

use metrics_api::{Exported, Reading};
use proptest::prelude::*;

use super::*;

const CPU: &str = "min=2 max=20 cpu=50 down-delay=4s";

fn policy(text: &str) -> Result<Policy, PolicyError> {
    let pairs = text.split(' ').filter_map(|item| item.split_once('='));
    Policy::parse(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

struct Service {
    scaler: Scaler,
    instances: u32,
    /// The number of instances that the machines have room for.
    room: u32,
    /// The reading that each instance reports.
    reading: Reading,
    decision: Decision,
}

impl Service {
    fn new(settings: &str, instances: u32) -> Self {
        let (reading, decision) = Default::default();
        Self { scaler: Scaler::new(policy(settings).unwrap()), instances, room: u32::MAX, reading, decision }
    }

    /// Simulates one second in which the instances together use `cores` CPU cores. Their request counters grow by the
    /// same amount as their CPU seconds. Returns the number of instances after the round.
    fn round(&mut self, cores: f64) -> u32 {
        let used = self.reading.cpu_seconds.get_or_insert(0.0);
        *used += cores / f64::from(self.instances.min(self.room).max(1));
        self.reading.metric = Some(Exported { value: *used, counter: true });
        self.reading.at += 1.0;
        let stopped = Reading { error: Some("it is not running".into()), ..Reading::default() };
        let readings = (1..=self.instances).map(|number| {
            let reading = if number <= self.room { &self.reading } else { &stopped };
            Reading { instance: format!("web@{number}"), ..reading.clone() }
        });
        let now = Duration::from_secs_f64(self.reading.at);
        self.decision = self.scaler.decide(now, self.instances, readings.collect());
        self.instances = self.decision.step.as_ref().map_or(self.instances, |step| step.0);
        self.instances
    }

    fn run<const N: usize>(&mut self, cores: f64) -> [u32; N] {
        std::array::from_fn(|_| self.round(cores))
    }

    fn change_leader(&mut self) {
        self.scaler = Scaler::new(self.scaler.policy().clone());
    }

    fn reason(&self) -> &str {
        &self.decision.step.as_ref().unwrap().1
    }
}

#[test]
fn it_follows_the_load_and_gives_reasons() {
    let mut web = Service::new(CPU, 0);
    assert_eq!((web.round(0.0), web.reason()), (2, "the minimum is 2"));
    assert_eq!((web.run(1.9), web.reason()), ([2, 2, 4], "CPU 95% is above the target of 50%"));
    assert_eq!(web.run(2.1), [4; 6], "within the tolerance");
    assert_eq!(web.run(9.0), [4], "one spike");
    assert_eq!(web.run(0.4), [4, 4, 4, 2]);
    assert_eq!(web.reason(), "CPU 10% is below the target of 50%, and has been for 4s");
    assert_eq!(web.run(99.0), [2, 6, 6, 12, 12, 20, 20, 20]);
    assert_eq!(web.run(99.0), [20; 2]);
    assert_eq!(web.decision.problem.unwrap(), "the load needs more instances than the maximum of 20");
}

#[test]
fn a_new_leader_and_a_manual_change_restart_the_delay() {
    let mut web = Service::new("max=9 memory=1M down-delay=4s", 6);
    web.reading.memory = Some(0.0);
    assert_eq!(web.run(0.0), [6; 3]);
    web.change_leader();
    assert_eq!(web.run(0.0), [6, 6, 6, 6, 1]);
    web.instances = 250;
    assert_eq!(web.run(0.0), [150, 50, 9, 9, 1]);
}

#[test]
fn instances_without_a_measurement_cause_no_step() {
    let mut web = Service { room: 2, ..Service::new(CPU, 4) };
    assert_eq!(web.run(2.0), [4; 9], "two are overloaded, but more would not run either");
    assert_eq!(web.decision.problem.as_deref(), Some("CPU of web@3 is unknown: it is not running"));
    web.room = 0;
    assert_eq!(web.run(0.0), [4; 9]);
}

#[test]
fn limits_and_the_highest_target_decide() {
    let mut web = Service::new("max=9 cpu=50 memory=50% down-delay=1s", 2);
    web.reading.memory = Some(70.0);
    web.reading.cpu_limit = Some(0.25);
    assert_eq!((web.run(0.05), web.decision.usage.as_str()), ([2; 5], "CPU 10%"));
    assert!(web.decision.problem.as_ref().unwrap().contains("it has no memory limit"));
    web.reading.memory_limit = Some(100.0);
    assert_eq!((web.run(0.05), web.reason()), ([2, 3], "memory 70% is above the target of 50%"));
    let mut api = Service::new("max=9 metric=hits metric-target=10 metric-url=:80", 1);
    assert_eq!((api.run(25.0), api.reason()), ([1, 1, 3], "hits 25/s is above the target of 10/s"));
}

#[test]
fn invalid_settings_are_named() {
    assert_eq!(policy("max=2 memory=1.5GiB").unwrap(), policy("max=2 min=1 memory=1536m").unwrap());
    for (settings, message) in [
        ("cpu=70", "max is missing"),
        ("max=2", "there is nothing to scale by"),
        ("min=3 max=2", "min (3) is greater than max (2)"),
        ("min=0", "min: `0` is not a number from 1"),
        ("max=2 cpu=0.7", "cpu: `0.7` is not a percentage"),
        ("max=2 cpu=inf", "cpu: `inf`"),
        ("max=2 memory=256", "memory: `256`"),
        ("max=2 memory=0.8", "memory: `0.8`"),
        ("max=2 metric=jobs", "metric, metric-target and metric-url"),
        ("max=2 cpu=9 interval=5ms", "interval: `5ms`"),
        ("maks=2", "`maks` is not a known setting: use min, max"),
    ] {
        let error = policy(settings).unwrap_err().to_string();
        assert!(error.starts_with(message), "{settings}: {error}");
    }
}

proptest! {
    #[test]
    fn any_history_keeps_bounds_and_delay_and_settles(
        rounds in prop::collection::vec((0.0..14.0f64, 0..40u32, 0..12u8), 0..60),
        cores in 1.0..10.0f64,
    ) {
        let mut web = Service::new(CPU, 2);
        let mut calm_rounds = 0;
        for (load, room, dice) in rounds {
            if dice == 0 {
                web.change_leader();
            }
            web.room = room;
            let from = web.instances;
            let to = web.round(load);
            calm_rounds = if dice == 0 || to > from { 0 } else { calm_rounds + 1 };
            prop_assert!((2..=20).contains(&to) && to <= from + from.max(4));
            prop_assert!(to <= from || load > f64::from(from) * 0.5);
            prop_assert!(to >= from || calm_rounds >= 4 && load <= f64::from(to) * 0.5);
        }
        web.room = u32::MAX;
        let settled = web.run::<20>(cores)[19];
        prop_assert_eq!(web.run(cores), [settled; 10]);
        prop_assert!(cores / f64::from(settled) <= 0.55 && cores / f64::from(settled - 1) >= 0.45);
    }
}

//! Decides when to scale. The scaler scales up after two high measurements in a row. It scales down only to the highest
//! number of instances that was needed during the scale-down delay.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics_api::Reading;

use crate::Policy;
use crate::target::Assessment;

/// The maximum number of instances that one scaling step adds or removes. The limit lets a step fit into one store
/// transaction.
pub const MAX_STEP: u32 = 100;
/// The number of instances that a step may always add. Beyond that, a step may at most double the instances.
const SMALL_STEP: u32 = 4;
/// The number of rounds that a problem must last before it is reported. The delay is needed because starting instances
/// lack measurements for a round or two.
const ROUNDS_BEFORE_REPORT: u32 = 4;

/// The in-memory state of one autoscaler. Losing it is safe, because a new scaler waits for the whole delay before it
/// scales down.
#[derive(Debug)]
pub struct Scaler {
    policy: Policy,
    readings: BTreeMap<String, Reading>,
    /// When each number of instances was last needed, within the delay.
    needed_at: BTreeMap<u32, Duration>,
    /// The number of instances that the previous round found to be needed, or 0 if that round changed the number of
    /// instances.
    needed_before: u32,
    /// The number of instances after the previous round. If the next round finds a different number, a user has scaled
    /// in between.
    expected: Option<u32>,
    troubled_rounds: u32,
}

/// The outcome of one round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The new number of instances and the reason for the change, or `None` if the number stays the same.
    pub step: Option<(u32, String)>,
    /// The mean load per instance, as in `CPU 95%, memory 20 MiB`.
    pub usage: String,
    /// A problem for an operator to look at. It contains no measurement, so the text changes only when the cause does.
    pub problem: Option<String>,
}

impl Scaler {
    /// Creates a scaler without measurements.
    pub fn new(policy: Policy) -> Self {
        let (readings, needed_at) = Default::default();
        Self { policy, readings, needed_at, needed_before: 0, expected: None, troubled_rounds: 0 }
    }

    /// Returns the scaler's policy.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Tells the scaler that a problem is already recorded, possibly by another leader. The problem stays reported
    /// until a round finds no problem.
    pub fn keep_reporting(&mut self) {
        self.troubled_rounds = ROUNDS_BEFORE_REPORT;
    }

    /// Runs one round at the monotonic time `now`. `current` counts the requested instances, whether or not they run.
    pub fn decide(&mut self, now: Duration, current: u32, readings: Vec<Reading>) -> Decision {
        let targets = self.policy.targets.iter();
        let all: Vec<Assessment> =
            targets.map(|target| target.assess(current, &readings, &self.readings)).collect();
        self.readings = readings.into_iter().map(|reading| (reading.instance.clone(), reading)).collect();
        let highest = all.iter().max_by_key(|assessment| assessment.needed).expect("a policy has a target");
        self.remember(now, current, highest.needed);
        let to = self.next_count(current, highest.needed);
        self.needed_before = if to == current { highest.needed } else { 0 };
        self.expected = Some(to);
        Decision {
            step: (to != current).then(|| (to, self.reason(current, to, highest))),
            usage: all.iter().filter_map(|it| it.usage.as_deref()).collect::<Vec<_>>().join(", "),
            problem: self.problem(current, &all),
        }
    }

    fn remember(&mut self, now: Duration, current: u32, needed: u32) {
        self.needed_at.retain(|_, time| now.saturating_sub(*time) < self.policy.down_delay);
        self.needed_at.insert(needed.min(self.policy.max), now);
        if self.expected != Some(current) {
            self.needed_at.insert(current, now);
        }
    }

    fn next_count(&self, current: u32, needed: u32) -> u32 {
        let sustained = needed.min(self.needed_before);
        let count = if sustained > current {
            sustained.min(current.saturating_add(current.max(SMALL_STEP)))
        } else {
            self.needed_at.keys().next_back().map_or(current, |peak| current.min(*peak))
        };
        let count = count.clamp(self.policy.min, self.policy.max);
        count.clamp(current.saturating_sub(MAX_STEP), current.saturating_add(MAX_STEP))
    }

    fn reason(&self, current: u32, to: u32, Assessment { usage, target, .. }: &Assessment) -> String {
        let Policy { min, max, down_delay, .. } = &self.policy;
        let usage = usage.as_deref().unwrap_or_default();
        if current < *min {
            format!("the minimum is {min}")
        } else if current > *max {
            format!("the maximum is {max}")
        } else if to > current {
            format!("{usage} is above the target of {target}")
        } else {
            format!(
                "{usage} is below the target of {target}, and has been for {}",
                go_duration::format(*down_delay)
            )
        }
    }

    fn problem(&mut self, current: u32, all: &[Assessment]) -> Option<String> {
        let max = self.policy.max;
        let is_capped = current == max && all.iter().any(|assessment| assessment.needed > max);
        let capped = is_capped.then(|| format!("the load needs more instances than the maximum of {max}"));
        let problem = all.iter().find_map(|assessment| assessment.gap.clone()).or(capped);
        self.troubled_rounds = if problem.is_some() { self.troubled_rounds.saturating_add(1) } else { 0 };
        if self.troubled_rounds >= ROUNDS_BEFORE_REPORT { problem } else { None }
    }
}

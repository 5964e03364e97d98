//! One target of a policy: the measured load, and the number of instances that this load needs.

use std::collections::BTreeMap;

use metrics_api::{Reading, rate};

/// The fraction by which the load may differ from the target without causing any scaling.
const TOLERANCE: f64 = 0.1;

/// The load that one instance should carry.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Target {
    pub(crate) measure: Measure,
    pub(crate) value: f64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Measure {
    /// CPU usage, in percent of the instance's limit or of one core.
    Cpu,
    /// Memory usage, in bytes.
    Memory,
    /// Memory usage, in percent of the instance's limit.
    MemoryShare,
    /// The value of a gauge, or the rate of a counter.
    Metric(String),
}

/// The result of comparing a round of readings with one target.
pub(crate) struct Assessment {
    pub(crate) needed: u32,
    /// The measured load, such as `CPU 95%`, or `None` if no instance was measured.
    pub(crate) usage: Option<String>,
    /// The target as text, such as `70%`.
    pub(crate) target: String,
    /// Why an instance was not measured.
    pub(crate) gap: Option<String>,
}

impl Target {
    pub(crate) fn assess(
        &self,
        current: u32,
        readings: &[Reading],
        earlier: &BTreeMap<String, Reading>,
    ) -> Assessment {
        let mut total = 0.0;
        let mut measured = 0;
        let mut gap = None;
        for reading in readings {
            match self.value_of(reading, earlier.get(&reading.instance)).filter(|value| value.is_finite()) {
                Some(value) => {
                    total += value.max(0.0);
                    measured += 1;
                }
                None => gap = gap.or_else(|| Some(self.explain_gap(reading))),
            }
        }
        let is_rate = readings.iter().any(|reading| reading.metric.is_some_and(|metric| metric.counter));
        let mean = (measured > 0).then(|| self.format(total / f64::from(measured), is_rate));
        Assessment {
            needed: needed(current, total / self.value, current.saturating_sub(measured)),
            usage: mean.map(|mean| format!("{} {mean}", self.name())),
            target: self.format(self.value, is_rate),
            gap,
        }
    }

    fn value_of(&self, now: &Reading, before: Option<&Reading>) -> Option<f64> {
        let rate_of =
            |counter: fn(&Reading) -> Option<f64>| rate(counter(before?), counter(now), now.at - before?.at);
        match self.measure {
            Measure::Cpu => Some(100.0 * rate_of(|it| it.cpu_seconds)? / now.cpu_limit.unwrap_or(1.0)),
            Measure::Memory => now.memory,
            Measure::MemoryShare => Some(100.0 * now.memory? / now.memory_limit?),
            Measure::Metric(_) if now.metric?.counter => rate_of(|it| Some(it.metric?.value)),
            Measure::Metric(_) => Some(now.metric?.value),
        }
    }

    fn explain_gap(&self, reading: &Reading) -> String {
        let reason = if self.measure == Measure::MemoryShare && reading.memory.is_some() {
            "it has no memory limit; set one, or give the target as a size"
        } else {
            reading.error.as_deref().unwrap_or("it has just started, or its machine does not account for it")
        };
        format!("{} of {} is unknown: {reason}", self.name(), reading.instance)
    }

    fn name(&self) -> &str {
        match &self.measure {
            Measure::Cpu => "CPU",
            Measure::Memory | Measure::MemoryShare => "memory",
            Measure::Metric(name) => name,
        }
    }

    fn format(&self, value: f64, is_rate: bool) -> String {
        let rounded = |value: f64, scale: f64| (value * scale).round() / scale;
        match self.measure {
            Measure::Cpu | Measure::MemoryShare => format!("{}%", rounded(value, 10.0)),
            Measure::Memory => format!("{} MiB", rounded(value / f64::from(1 << 20), 100.0)),
            Measure::Metric(_) => format!("{}{}", rounded(value, 1000.0), if is_rate { "/s" } else { "" }),
        }
    }
}

/// Returns the number of instances needed. `load` is the total load divided by the target.
fn needed(current: u32, load: f64, unmeasured: u32) -> u32 {
    let for_load = (load.ceil() as u32).max(1);
    if load > f64::from(current) * (1.0 + TOLERANCE) {
        for_load
    } else if load < f64::from(current - unmeasured) * (1.0 - TOLERANCE) {
        for_load + unmeasured
    } else {
        current
    }
}

//! The metrics that are measured for a machine, unit or container.

use metrics_api::rate;

pub(crate) const FIGURES: usize = 7;

/// A subject's resource usage. Memory and disk are gauges. The other fields are counters, or rates after
/// [`Usage::since`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    pub(crate) cpu: Option<f64>,
    pub(crate) memory: Option<f64>,
    pub(crate) disk: Option<f64>,
    pub(crate) disk_io: Option<f64>,
    pub(crate) network: Option<f64>,
    pub(crate) connections: Option<f64>,
    pub(crate) requests: Option<f64>,
}

impl Usage {
    pub(crate) fn figures(self) -> [Option<f64>; FIGURES] {
        [self.cpu, self.memory, self.disk, self.disk_io, self.network, self.connections, self.requests]
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        self.combine(other, |own, other| sum([own, other]))
    }

    pub(crate) fn since(self, before: Self, seconds: f64) -> Self {
        let rates = before.combine(self, |before, after| rate(before, after, seconds));
        Self { memory: self.memory, disk: self.disk, ..rates }
    }

    fn combine(self, other: Self, with: impl Fn(Option<f64>, Option<f64>) -> Option<f64>) -> Self {
        let own = self.figures();
        let other = other.figures();
        let [cpu, memory, disk, disk_io, network, connections, requests] =
            std::array::from_fn(|index| with(own[index], other[index]));
        Self { cpu, memory, disk, disk_io, network, connections, requests }
    }
}

/// The sum of the known values; `None` if there are none.
pub(crate) fn sum(values: impl IntoIterator<Item = Option<f64>>) -> Option<f64> {
    values.into_iter().flatten().reduce(|sum, value| sum + value)
}

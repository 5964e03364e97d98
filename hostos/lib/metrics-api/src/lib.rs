//! The types in which a machine reports its resource usage: a [`History`] for users, and [`Reading`]s for the
//! autoscaler. This crate uses no clock, disk or network. `metrics-recorder` takes the measurements.

mod client;
mod exported;
mod history;

use serde::{Deserialize, Serialize};

pub use client::attached_container;
pub use exported::{Endpoint, Exported, Selector};
pub use history::{History, HistoryQuery, Kind, Series};

/// The error for a text with the wrong format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {expected}")]
pub struct ParseError {
    text: String,
    expected: &'static str,
}

impl ParseError {
    /// Creates the error. `expected` completes the sentence "`text` is not".
    pub fn new(text: &str, expected: &'static str) -> Self {
        Self { text: text.to_owned(), expected }
    }
}

/// A request to a machine for the [`Reading`]s of one workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The name of a template, or the id of a swarm service.
    pub workload: String,
    /// The exported metric to fetch from each instance.
    pub metric: Option<(Selector, Endpoint)>,
}

/// The counters of one instance at one moment. Two readings give a rate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Reading {
    /// The name of a unit, or the id of a task.
    pub instance: String,
    /// The time of the reading, in seconds on the machine's monotonic clock.
    pub at: f64,
    /// The CPU time used since the instance started.
    pub cpu_seconds: Option<f64>,
    /// The instance's CPU limit, in cores.
    pub cpu_limit: Option<f64>,
    /// The memory in use, in bytes, without inactive page cache.
    pub memory: Option<f64>,
    /// The instance's memory limit, in bytes.
    pub memory_limit: Option<f64>,
    /// The metric that the probe named.
    pub metric: Option<Exported>,
    /// Why a figure is missing.
    pub error: Option<String>,
}

/// Returns a counter's growth per second, or `None` if the counter or the clock was reset between the readings.
pub fn rate(before: Option<f64>, after: Option<f64>, seconds: f64) -> Option<f64> {
    let growth = after? - before?;
    (growth >= 0.0 && seconds > 0.0).then(|| growth / seconds)
}

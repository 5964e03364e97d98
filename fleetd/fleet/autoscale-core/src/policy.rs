//! Parses a policy from its settings, which come from the flags of `fleetctl autoscale` or from a service's labels.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics_api::{Endpoint, ParseError, Selector};

use crate::target::{Measure, Target};

/// The prefix of autoscaling labels. A dot and the setting's name follow it.
pub const LABEL: &str = "rmachine.autoscale";
const KEYS: [&str; 9] =
    ["min", "max", "cpu", "memory", "metric", "metric-target", "metric-url", "interval", "down-delay"];

/// A policy's unparsed settings, such as `min` and `cpu`, by name.
pub type Settings = BTreeMap<String, String>;

/// The settings among a service's labels; empty if it is not autoscaled.
pub fn settings_of_labels<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Settings {
    let setting = |(label, value): (&String, &String)| {
        // The bare label is kept, to be refused as unknown.
        let key = if label == LABEL { LABEL } else { label.strip_prefix(LABEL)?.strip_prefix('.')? };
        Some((key.to_owned(), value.clone()))
    };
    labels.into_iter().filter_map(setting).collect()
}

/// An error in the settings of a policy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("`{0}` is not a known setting: use {keys}", keys = KEYS.join(", "))]
    Unknown(String),
    #[error("{0}: {1}")]
    Invalid(&'static str, ParseError),
    #[error("max is missing: set the highest number of instances")]
    NoMaximum,
    #[error("min ({0}) is greater than max ({1})")]
    Bounds(u32, u32),
    #[error("there is nothing to scale by: set cpu, memory or metric")]
    NoTarget,
    #[error("metric, metric-target and metric-url must be set together")]
    IncompleteMetric,
}

/// A validated autoscaling policy.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    pub(crate) min: u32,
    pub(crate) max: u32,
    pub(crate) targets: Vec<Target>,
    pub(crate) down_delay: Duration,
    /// The time between measurements; at least a second.
    pub interval: Duration,
    /// The metric to fetch from each instance.
    pub metric: Option<(Selector, Endpoint)>,
}

impl Policy {
    /// Checks the settings and fills in defaults.
    pub fn parse(settings: &Settings) -> Result<Self, PolicyError> {
        if let Some(key) = settings.keys().find(|key| !KEYS.contains(&key.as_str())) {
            return Err(PolicyError::Unknown(key.clone()));
        }
        let min = get(settings, "min", count)?.unwrap_or(1);
        let max = get(settings, "max", count)?.ok_or(PolicyError::NoMaximum)?;
        if min > max {
            return Err(PolicyError::Bounds(min, max));
        }
        let (by_metric, metric) = metric(settings)?.unzip();
        let targets = [get(settings, "cpu", cpu)?, get(settings, "memory", memory)?, by_metric];
        let targets: Vec<Target> = targets.into_iter().flatten().collect();
        if targets.is_empty() {
            return Err(PolicyError::NoTarget);
        }
        let interval = get(settings, "interval", duration)?.unwrap_or(Duration::from_secs(15));
        let down_delay = get(settings, "down-delay", duration)?.unwrap_or(Duration::from_secs(300));
        Ok(Self { min, max, targets, down_delay, interval, metric })
    }
}

fn get<T>(
    settings: &Settings,
    key: &'static str,
    parse: fn(&str) -> Result<T, ParseError>,
) -> Result<Option<T>, PolicyError> {
    settings
        .get(key)
        .map(|text| parse(text.trim()))
        .transpose()
        .map_err(|error| PolicyError::Invalid(key, error))
}

fn metric(settings: &Settings) -> Result<Option<(Target, (Selector, Endpoint))>, PolicyError> {
    let number = |text: &str| positive(text).ok_or_else(|| ParseError::new(text, "a positive number"));
    let selector: Option<Selector> = get(settings, "metric", str::parse)?;
    match (selector, get(settings, "metric-target", number)?, get(settings, "metric-url", str::parse)?) {
        (Some(selector), Some(value), Some(endpoint)) => {
            let measure = Measure::Metric(selector.as_str().to_owned());
            Ok(Some((Target { measure, value }, (selector, endpoint))))
        }
        (None, None, None) => Ok(None),
        _ => Err(PolicyError::IncompleteMetric),
    }
}

fn count(text: &str) -> Result<u32, ParseError> {
    let count = text.parse().ok().filter(|count| (1..=10_000).contains(count));
    count.ok_or_else(|| ParseError::new(text, "a number from 1 to 10000"))
}

fn cpu(text: &str) -> Result<Target, ParseError> {
    let target = percentage(text).map(|value| Target { measure: Measure::Cpu, value });
    target.ok_or_else(|| ParseError::new(text, "a percentage such as 70"))
}

fn memory(text: &str) -> Result<Target, ParseError> {
    let target = match percentage(text) {
        Some(value) => (value <= 100.0).then_some(Target { measure: Measure::MemoryShare, value }),
        None => unit_file::parse_size(text.to_uppercase().trim_end_matches(['I', 'B']))
            .filter(|bytes| *bytes > 0)
            .map(|bytes| Target { measure: Measure::Memory, value: bytes as f64 }),
    };
    target.ok_or_else(|| ParseError::new(text, "a percentage such as 80, or a size such as 256M"))
}

fn duration(text: &str) -> Result<Duration, ParseError> {
    let duration = go_duration::parse(text).ok().filter(|duration| duration.as_secs() >= 1);
    duration.ok_or_else(|| ParseError::new(text, "a duration of at least 1s, such as 30s or 5m"))
}

/// Parses a percentage. Values below 1 are rejected, because a user who writes `0.7` probably means 70%, and a target
/// of 0.7% would scale to the maximum.
fn percentage(text: &str) -> Option<f64> {
    positive(text.strip_suffix('%').unwrap_or(text)).filter(|percent| *percent >= 1.0)
}

fn positive(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0)
}

//! The query and the response of `GET metrics/history`.

use serde::{Deserialize, Serialize};

use crate::ParseError;

/// The kind of object that is measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The whole machine.
    #[default]
    Machine,
    /// A service unit, with the containers that it runs.
    Unit,
    /// A container.
    Container,
}

impl Kind {
    /// All kinds, in the order in which a response lists them.
    pub const ALL: [Self; 3] = [Self::Machine, Self::Unit, Self::Container];

    /// Returns the kind's name as used in queries and metric names.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Machine => "machine",
            Self::Unit => "unit",
            Self::Container => "container",
        }
    }
}

/// Which part of a machine's history is requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The kind to which the series are restricted, if any.
    pub kind: Option<Kind>,
    /// The name or container id to which the series are restricted, if any.
    pub name: Option<String>,
    /// How many seconds of history to return.
    pub seconds: u64,
}

impl HistoryQuery {
    /// Reads the parameters `kind`, `name` and `seconds`; an empty one counts as absent.
    pub fn parse(parameter: impl Fn(&str) -> Option<String>) -> Result<Self, ParseError> {
        let parameter = |name| parameter(name).filter(|value| !value.is_empty());
        let kind = parameter("kind").map(|text| {
            let kind = Kind::ALL.into_iter().find(|kind| kind.as_str() == text);
            kind.ok_or_else(|| ParseError::new(&text, "a valid kind: use machine, unit or container"))
        });
        let seconds = parameter("seconds").map(|text| {
            let seconds = text.parse().ok().filter(|seconds| *seconds > 0);
            seconds.ok_or_else(|| ParseError::new(&text, "a positive number of seconds"))
        });
        Ok(Self {
            kind: kind.transpose()?,
            name: parameter("name"),
            seconds: seconds.transpose()?.unwrap_or(900),
        })
    }
}

/// The recent usage of one machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct History {
    /// The Unix time of the first point.
    pub start: u64,
    /// Seconds between points.
    pub step: u64,
    /// The number of the machine's cores.
    pub cpus: u64,
    /// The machine's memory, in bytes.
    pub memory_total: u64,
    /// The size of the machine's data filesystem, in bytes.
    pub disk_total: u64,
    /// The series, sorted by kind and name.
    pub series: Vec<Series>,
}

/// The data points of a machine, unit or container. `None` marks a gap. A list that would contain only gaps is left
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Series {
    /// Whether the series describes the machine, a unit or a container.
    pub kind: Kind,
    /// The name of the unit or container. Empty for the machine.
    pub name: String,
    /// The container's id, if the series describes a container.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The unit that runs this container.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// Whether the subject was running at the latest sample.
    pub running: bool,
    /// Cores in use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cpu: Vec<Option<f32>>,
    /// Bytes in use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub memory: Vec<Option<f32>>,
    /// Bytes used on the machine's data filesystem.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disk: Vec<Option<f32>>,
    /// Bytes read and written per second.
    #[serde(rename = "diskIO", skip_serializing_if = "Vec::is_empty")]
    pub disk_io: Vec<Option<f32>>,
    /// Bytes received and sent per second.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub network: Vec<Option<f32>>,
    /// TCP connections accepted per second.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connections: Vec<Option<f32>>,
    /// Requests per second, where the workload exports a counter of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<Option<f32>>,
}

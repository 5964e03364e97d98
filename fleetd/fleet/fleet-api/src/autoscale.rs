//! The `autoscale` resource, an extension to fleet's API: the autoscalers of a cluster. The store holds them in the
//! same format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The response to `GET autoscale`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutoscalerList {
    /// The autoscalers, sorted by name.
    pub autoscalers: Vec<Autoscaler>,
}

/// An autoscaling policy and its results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Autoscaler {
    /// The name of the template or service.
    pub name: String,
    /// The kind of workload that is scaled: a template or a service.
    pub kind: Kind,
    /// The settings as the user wrote them. They are also the body of `PUT autoscale/TEMPLATE`.
    pub policy: BTreeMap<String, String>,
    /// The requested number of instances.
    pub instances: u32,
    /// The latest mean load per instance. It is not written to the store, so only the leader knows it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub usage: String,
    /// What an operator should look at; empty if all is well.
    pub problem: String,
    /// The latest steps, oldest first.
    pub steps: Vec<Step>,
}

impl Autoscaler {
    /// The policy on one line: `cpu=70 max=10`.
    #[must_use]
    pub fn settings(&self) -> String {
        self.policy.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
    }
}

/// What is scaled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The numbered instances of a unit template.
    #[default]
    Template,
    /// The replicas of a swarm service.
    Service,
}

/// One change of the number of instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    /// The time of the step, in seconds since 1970.
    pub time: u64,
    /// The number of instances before the step.
    pub from: u32,
    /// The number of instances after the step.
    pub to: u32,
    /// The reason for the step, such as `CPU 95% is above the target of 70%`.
    pub reason: String,
}

impl std::fmt::Display for Step {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "from {} to {}: {}", self.from, self.to, self.reason)
    }
}

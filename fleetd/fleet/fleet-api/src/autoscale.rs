//! `autoscale` (ours): the autoscalers of a cluster. The store holds them in the same shape.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The response to `GET autoscale`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutoscalerList {
    /// By name.
    pub autoscalers: Vec<Autoscaler>,
}

/// A policy, and what came of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Autoscaler {
    /// Of the template or service.
    pub name: String,
    /// Which of the two.
    pub kind: Kind,
    /// Its settings as the user wrote them; also the body of `PUT autoscale/TEMPLATE`.
    pub policy: BTreeMap<String, String>,
    /// How many are requested.
    pub instances: u32,
    /// The latest mean load per instance. Only the leader knows it; it is not stored.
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
    /// Unix time.
    pub time: u64,
    /// Instances before.
    pub from: u32,
    /// Instances after.
    pub to: u32,
    /// As in `CPU 95% is above the target of 70%`.
    pub reason: String,
}

impl std::fmt::Display for Step {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "from {} to {}: {}", self.from, self.to, self.reason)
    }
}

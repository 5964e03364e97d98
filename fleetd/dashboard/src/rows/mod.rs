//! Turns observations into rows. Each row says whether an object is in its desired state, and if not, why not and what
//! happens next. All functions here are pure.

mod causes;
mod containers;
mod kubernetes;
mod machines;
mod ports;
mod services;
mod store;
#[cfg(test)]
mod tests;
mod units;
mod volumes;

use fleet_api::autoscale::Autoscaler;
use serde::Serialize;

use crate::observed::Observed;
use crate::{Millis, PowerAction};

/// How far something is from its desired state, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Not running, as desired.
    Idle,
    /// Running, as desired.
    Ok,
    /// The source does not answer, so the last known state is shown.
    Stale,
    /// In transition, or about to have a problem. Needs attention.
    Warning,
    /// Not in the desired state. Needs attention.
    Failed,
}

/// A state with its explanation. The page shows text between backticks as code.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Status {
    pub(crate) health: Health,
    pub(crate) state: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    next: String,
    /// Whether `next` is an action for the user, rather than something automatic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    manual: bool,
    /// The action on the row's object that fixes the problem, such as `start`, `restart` or `remove`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cure: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<Millis>,
}

impl Status {
    /// Creates a status. `state` is a word or two in lower case.
    pub fn new(health: Health, state: impl Into<String>) -> Self {
        let (reason, next, manual, cure, since) = Default::default();
        Self { health, state: state.into(), reason, next, manual, cure, since }
    }

    /// Adds the reason for the state.
    #[must_use]
    pub fn because(self, reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..self }
    }

    /// Adds what happens next, or what the user can do.
    #[must_use]
    pub fn next(self, next: impl Into<String>) -> Self {
        Self { next: next.into(), ..self }
    }

    /// Adds what the user has to do.
    #[must_use]
    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { manual: true, ..self.next(remedy) }
    }

    /// Adds the action that brings the machine back. The page offers it as a button, or shows its command.
    #[must_use]
    pub fn cured_by(self, action: PowerAction) -> Self {
        self.cure(action.verb())
    }

    fn cure(self, verb: &'static str) -> Self {
        Self { cure: Some(verb), ..self }
    }

    pub(crate) fn since(self, time: Option<Millis>) -> Self {
        Self { since: time.filter(|&time| time > 0), ..self }
    }

    fn stale(self, source: &str) -> Self {
        Self::new(Health::Stale, self.state).because(format!("Last known state: {source} does not answer."))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(into = "&str")]
pub(crate) enum Kind {
    Machine,
    Unit,
    Container,
    Project,
    Service,
    Stack,
    Store,
    Member,
    Kubernetes,
    Node,
    Pod,
    Volume,
}

impl From<Kind> for &str {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Machine => "machine",
            Kind::Unit => "unit",
            Kind::Container => "container",
            Kind::Project => "project",
            Kind::Service => "service",
            Kind::Stack => "stack",
            Kind::Store => "store",
            Kind::Member => "member",
            Kind::Kubernetes => "kubernetes",
            Kind::Node => "node",
            Kind::Pod => "pod",
            Kind::Volume => "volume",
        }
    }
}

/// One object that the page shows, such as a machine or a unit.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Row {
    /// The row's id, `KIND/KEY`. The key ends with the object's name in its own API.
    pub(crate) id: String,
    pub(crate) kind: Kind,
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) status: Status,
    /// The ids of the machines that the row's object is on, worst state first. For a service, the list instead holds
    /// the manager to query about the service.
    pub(crate) on: Vec<String>,
    /// The id of the parent row.
    #[serde(skip_serializing_if = "Option::is_none")]
    parent: Option<String>,
    /// The ids of the rows whose problems explain this row's problem. Before [`causes::resolve`], they are only
    /// candidates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    causes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<ports::Port>,
    /// Labelled values for the panel and for columns.
    facts: Vec<(&'static str, String)>,
    /// The flags that select the tabs and commands of the row's panel.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    traits: Vec<&'static str>,
    /// The steps that the row's autoscaler took.
    #[serde(skip)]
    pub(crate) steps: Vec<Status>,
}

impl Row {
    pub(crate) fn new(kind: Kind, key: &str, name: &str, status: Status) -> Self {
        let (on, parent, causes, ports, facts, traits, steps) = Default::default();
        Self {
            id: [kind.into(), key].join("/"),
            kind,
            name: name.to_owned(),
            status,
            on,
            parent,
            causes,
            ports,
            facts,
            traits,
            steps,
        }
    }

    /// Adds a labelled value, unless the value is empty.
    fn fact(mut self, label: &'static str, value: impl Into<String>) -> Self {
        self.facts.extend(Some((label, value.into())).filter(|(_, value)| !value.is_empty()));
        self
    }

    fn with_trait(mut self, name: &'static str, applies: bool) -> Self {
        self.traits.extend(applies.then_some(name));
        self
    }

    fn autoscaled(mut self, autoscalers: &[Autoscaler]) -> Self {
        let Some(autoscaler) = autoscalers.iter().find(|it| it.name == self.name) else { return self };
        if !autoscaler.problem.is_empty() && self.status.health < Health::Warning {
            self.status = Status::new(Health::Warning, "not scaling")
                .because(&autoscaler.problem)
                .next("The autoscaler keeps trying.");
        }
        self.steps.extend(autoscaler.steps.iter().map(|step| {
            let status = Status::new(Health::Ok, format!("scaled {} → {}", step.from, step.to));
            status.because(&step.reason).since(Some(step.time as Millis * 1000))
        }));
        self.fact("Autoscaling", pairs(&autoscaler.policy))
    }
}

/// The state of the page as a whole.
#[derive(Default, Serialize)]
pub(crate) struct Summary {
    /// The cluster's name, or `None` if there is no cluster. The name is empty if the dashboard runs on a cluster
    /// member.
    pub(crate) cluster: Option<String>,
    pub(crate) notice: String,
    /// Whether every source has answered or failed. Until then, the page does not claim that all is well.
    pub(crate) complete: bool,
    /// The store answers late or not at all, so the page postpones the requests that read it.
    pub(crate) slow: bool,
}

pub(crate) fn derive(observed: &Observed, now: Millis) -> (Summary, Vec<Row>) {
    let mut rows = store::rows(observed);
    let outage = store::outage(observed).is_some();
    rows.extend(machines::rows(observed, outage, now));
    rows.extend(units::rows(observed, outage));
    rows.extend(containers::rows(observed));
    rows.extend(services::rows(observed));
    rows.extend(kubernetes::rows(observed));
    rows.extend(volumes::rows(observed, now));
    causes::resolve(&mut rows);
    let cluster = observed.topology.cluster.as_ref().map(|cluster| cluster.name.clone());
    let complete = observed
        .engines
        .values()
        .all(|engine| engine.connected && engine.swarm_failed.is_some() || engine.error.is_some())
        && (cluster.is_none() || outage || observed.fleet.loaded && observed.store_members.is_some());
    (
        Summary { cluster, notice: observed.topology.notice.clone(), complete, slow: observed.store_is_slow },
        rows,
    )
}

/// Creates a row that only summarises other rows.
fn group(kind: Kind, key: &str, state: String, parts: &[&Status]) -> Row {
    let health = parts.iter().map(|it| it.health).fold(Health::Idle, Health::max);
    let status = Status::new(health, state).since(parts.iter().filter_map(|it| it.since).max());
    Row::new(kind, key, key.split_once('/').map_or(key, |(_, name)| name), status)
}

fn pairs<'a>(map: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    map.into_iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
}

fn millis(time: swarm_api::Timestamp) -> Option<Millis> {
    Some(time.0 / 1_000_000)
}

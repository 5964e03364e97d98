//! Builds the rows for machines from what their drivers, their engines and the cluster report.

use std::collections::BTreeSet;

use fleet_api::health::{Problem, is_store_timeout};

use super::{Health, Kind, Row, Status, pairs};
use crate::Millis;
use crate::observed::Observed;

const DAY: i64 = 86_400;

pub(super) fn rows(observed: &Observed, outage: bool, now: Millis) -> Vec<Row> {
    let Observed { topology, fleet, .. } = observed;
    let row = |id: &String| {
        let known = topology.machines.get(id);
        let record = fleet.machines.get(id);
        let joined = fleet.joined.get(id);
        let is_member = known.is_none_or(|it| it.is_member);
        let validity = joined.map(|it| it.valid_until - now / 1000);
        let absence = absence(observed, id, is_member, outage);
        let is_absent = absence.is_some();
        let mut status = absence.unwrap_or_else(|| condition(observed, id));
        if let Some(reported) = reported(observed, id, outage) {
            status = reported;
        } else if validity.is_some_and(|seconds| seconds < 0)
            && (status.health < Health::Failed || status.state == "lost")
        {
            status = Status::new(Health::Failed, "expired")
                .because("Its certificate has expired.")
                .remedy("Members refuse its new connections. `rmachine regenerate-certs` issues another.");
        }
        Row::new(Kind::Machine, id, observed.name_of(id), status)
            .fact("Address", record.map_or("", |it| &it.public_ip))
            .fact("Role", record.map_or("", |it| if it.signs { "manager" } else { "worker" }))
            .fact("Driver", known.map_or("", |it| &it.driver))
            .fact("Metadata", record.map(|it| pairs(&it.metadata)).unwrap_or_default())
            .fact(
                "Certificate",
                validity.map(|it| format!("{} days left", it.max(0) / DAY)).unwrap_or_default(),
            )
            .fact("Version", record.map_or("", |it| &it.version))
            .with_trait("member", is_member)
            .with_trait("absent", is_absent)
            .with_trait("draining", fleet.draining.contains(id))
            .with_trait("console", known.is_some_and(|it| it.console.is_some()))
    };
    ids(observed).into_iter().map(row).collect()
}

fn ids(Observed { topology, fleet, .. }: &Observed) -> BTreeSet<&String> {
    topology.machines.keys().chain(fleet.machines.keys()).chain(fleet.joined.keys()).collect()
}

/// The ids of the machines that belong to the cluster.
pub(super) fn members(observed: &Observed) -> impl Iterator<Item = &String> {
    ids(observed).into_iter().filter(|id| observed.topology.machines.get(*id).is_none_or(|it| it.is_member))
}

/// Returns the problem that a machine reports through its fleetd, engine or swarm node. Such a report is more useful
/// than the state "lost", because it names the cause rather than the effect.
fn reported(observed: &Observed, id: &str, outage: bool) -> Option<Status> {
    // Problems with the store are skipped, because the store's own rows show them.
    let is_own = |it: &&Problem| it.kind != "store" && !(outage && it.kind == "lag");
    if let Some(problem) = observed.problems.get(id).into_iter().flatten().find(is_own) {
        let state = match problem.kind.as_str() {
            "certificate" => "invalid certificate",
            "address" => "address gone",
            "disk" => "disk full",
            "filesystem" => "disk failed",
            "lag" => "out of sync",
            _ => "unhealthy",
        };
        return Some(
            Status::new(Health::Failed, state)
                .because(sentence(&problem.cause))
                .remedy(sentence(&problem.remedy)),
        );
    }
    let problem = match observed.engines.get(id).filter(|it| it.connected) {
        Some(engine) => &engine.problem,
        None => {
            let node = swarm_api::node_id(id);
            let engines = observed.engines.values();
            let current = engines.filter(|it| it.connected && it.swarm_failed == Some(false));
            let mut nodes = current.filter_map(|it| it.swarm.as_ref()).flat_map(|swarm| &swarm.nodes);
            &nodes.find(|it| it.id == node && it.status.state == swarm_api::NodeState::Ready)?.status.message
        }
    };
    let is_one_slow_request = is_store_timeout(problem);
    let is_explained = outage && observed.fleet.is_registered(id) || is_one_slow_request;
    (!problem.is_empty() && !is_explained).then(|| Status::new(Health::Failed, "unhealthy").because(problem))
}

fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    match letters.next() {
        Some(first) if !text.starts_with("fleetd") => {
            format!("{}{}.", first.to_uppercase(), letters.as_str())
        }
        _ => format!("{text}."),
    }
}

/// Why a machine, or one of its daemons, is out of reach.
fn absence(observed: &Observed, id: &str, is_member: bool, outage: bool) -> Option<Status> {
    let fleet = &observed.fleet;
    let engine = observed.engines.get(id);
    let last_seen = engine.and_then(|it| it.last_seen);
    if let Some(diagnosis) = engine.and_then(|it| it.diagnosis.clone()) {
        return Some(diagnosis.since(last_seen));
    }
    let connected = engine.is_some_and(|it| it.connected);
    if is_member && fleet.loaded && !fleet.is_registered(id) {
        let reason = if connected {
            "Its engine answers, but its fleetd does not report to the cluster."
        } else {
            "It has stopped reporting to the cluster."
        };
        let status = Status::new(Health::Failed, "lost").because(reason);
        let status = status
            .next("Its workload moves if the store has a quorum. It rejoins by itself when it is back.");
        return Some(status.since(last_seen.or(fleet.lost.get(id).copied())));
    }
    let has_engine =
        last_seen.is_some() || observed.topology.machines.get(id).is_some_and(|it| it.probe.is_some());
    if let Some(error) = engine.and_then(|it| it.error.as_ref())
        && has_engine
    {
        let next = if is_member && !outage {
            "If it stops reporting to the cluster too, its units and tasks move."
        } else {
            "The dashboard keeps trying to connect."
        };
        let status = Status::new(Health::Failed, "unreachable")
            .because(format!("Its engine does not answer: {error}"));
        return Some(status.next(next).since(last_seen));
    }
    match (connected, fleet.is_registered(id)) {
        (false, false) => Some(Status::new(Health::Stale, "unknown")),
        (false, true) if outage => Some(condition(observed, id).stale("the store")),
        _ => None,
    }
}

fn condition(observed: &Observed, id: &str) -> Status {
    // For a member of the cluster, the store's row already shows this failure.
    if observed.engines.get(id).is_some_and(|it| it.swarm_failed == Some(true))
        && !observed.fleet.is_registered(id)
    {
        Status::new(Health::Failed, "no swarm")
            .because("It is a swarm manager, but cannot read the swarm's state.")
            .next("Tasks keep running. Services are managed again once most managers are back.")
    } else if let Some(percent) = observed.full_disks.get(id) {
        Status::new(Health::Warning, "low on disk")
            .because(format!("Its disk is {percent}% full."))
            .remedy("Pulls and writes fail when it is full. `docker system prune` frees space.")
    } else if observed.fleet.draining.contains(id) {
        Status::new(Health::Idle, "drained").because("It gets no units until it is undrained.")
    } else {
        Status::new(Health::Ok, "running")
    }
}

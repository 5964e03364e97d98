//! Collects the state of the machine for the health check.

use std::collections::BTreeSet;

use anyhow::Result;
use hostos_api::Report;
use units_api::{Client, Method, UnitState};
use update_core::health::{Expectation, Observation, Part, State};
use update_core::paths;

use crate::host::Host;
use crate::{cluster, containers};

const TARGET: &str = "boot-complete.target";

/// Observes the machine's health. A part that does not respond counts as not working.
pub(crate) fn machine(host: &Host) -> Observation {
    let units = units(host);
    let containers = containers::observe(host);
    let fixed = [
        ("the boot", Expectation::Required, boot(host)),
        ("the unit supervisor", Expectation::Required, answered(&units)),
        ("the engine", Expectation::Returns, answered(&containers)),
        ("the network", Expectation::Returns, network(host)),
        ("the cluster membership", Expectation::Returns, membership(host)),
    ];
    let fixed = fixed.map(|(name, expectation, state)| (name.to_owned(), Part { expectation, state }));
    fixed.into_iter().chain(units.unwrap_or_default()).chain(containers.unwrap_or_default()).collect()
}

fn answered<T>(result: &Result<T>) -> State {
    match result {
        Ok(_) => State::Up(String::new()),
        Err(error) => State::Waiting(format!("does not work: {error:#}")),
    }
}

fn boot(host: &Host) -> State {
    match Report::from_line(&host.read(paths::BOOT_REPORT)) {
        Some(Report::Ready { .. }) => State::Up(String::new()),
        Some(Report::Failed(failure)) => State::Failed(format!("failed: {failure}")),
        _ => State::Waiting("has not finished".into()),
    }
}

/// Observes the network, which is up if a physical interface has a routable address. The engine's bridges do not count.
fn network(host: &Host) -> State {
    let has_address = nix::ifaddrs::getifaddrs().into_iter().flatten().any(|interface| {
        let is_routable = interface.address.is_some_and(|address| {
            address.as_sockaddr_in().is_some()
                || address.as_sockaddr_in6().is_some_and(|v6| !v6.ip().is_unicast_link_local())
        });
        is_routable && host.path(&format!("/sys/class/net/{}/device", interface.interface_name)).exists()
    });
    if has_address { State::Up(String::new()) } else { State::Waiting("has no address".into()) }
}

fn membership(host: &Host) -> State {
    let Some(fleet) = cluster::fleet(host).transpose() else { return State::Stopped };
    answered(&fleet.and_then(|fleet| cluster::check_membership(host, &fleet)))
}

fn units(host: &Host) -> Result<Observation> {
    let mut supervisor = host.supervisor()?;
    let checks = checks(&mut supervisor)?;
    let mut parts = Observation::new();
    for unit in supervisor.list()? {
        let expectation =
            if unit.file_state == "enabled" { Expectation::Returns } else { Expectation::MayStop };
        // A one-shot service that has exited may be meant for the first boot only.
        let expectation = if unit.sub == "exited" { Expectation::MayStop } else { expectation };
        parts.insert(unit.name.clone(), Part { expectation, state: state(&unit) });
    }
    for unit in supervisor.status(&checks.iter().map(String::as_str).collect::<Vec<_>>())? {
        let state = match state(&unit) {
            // A one-shot check that has passed, or whose condition does not apply.
            State::Stopped if unit.load == "loaded" && unit.name != TARGET => State::Up(String::new()),
            state => state,
        };
        parts.insert(unit.name, Part { expectation: Expectation::Required, state });
    }
    Ok(parts)
}

/// Lists the units that serve as health checks: [`TARGET`], the units that it wants or requires, and recursively their
/// `Requires=` dependencies. The dependencies are included because their failure would prevent a check from running at
/// all.
fn checks(supervisor: &mut Client) -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    let mut queue = vec![TARGET.to_owned()];
    while let Some(unit) = queue.pop() {
        if found.insert(unit.clone()) {
            let relations: &[&str] = if unit == TARGET { &["Wants", "Requires"] } else { &["Requires"] };
            let properties = supervisor.call(Method::Show { unit })?.properties.unwrap_or_default();
            let lists = relations.iter().filter_map(|relation| properties.get(*relation));
            queue.extend(lists.flat_map(|list| list.split_whitespace()).map(str::to_owned));
        }
    }
    Ok(found)
}

fn state(unit: &UnitState) -> State {
    match unit.active.as_str() {
        "active" | "reloading" => State::Up(unit.invocation.clone()),
        "failed" => State::Failed(format!("failed ({})", unit.result)),
        "inactive" if unit.job.is_empty() => State::Stopped,
        _ if unit.sub == "auto-restart" => State::Waiting("keeps restarting".into()),
        _ => State::Waiting("has not finished starting".into()),
    }
}

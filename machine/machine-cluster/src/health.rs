//! The problems that running machines report about themselves: fleetd's `/health`, and the engine's `/info`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fleet_api::health::{STORE_SILENT, is_store_timeout};
use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_control::{engine, ssh};
use machine_core::cluster::Cluster;
use machine_types::{MachineName, State};
use scaled_timeout::scaled;
use serde_json::Value;

use crate::kv::Kv;
use crate::liveness::Liveness;

/// The timeout for an engine's `/info`. A manager without a quorum takes up to three seconds.
const INFO_TIMEOUT: Duration = Duration::from_secs(4);
const SSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The start of each warning in an engine's `/info`.
const WARNING_PREFIX: &str = "WARNING: ";

/// What the fleetd of each machine reports.
#[derive(Default)]
#[non_exhaustive]
pub struct Reports {
    /// The problems of each machine, with their remedies. Machines without a problem are left out.
    pub problems: BTreeMap<MachineName, Vec<String>>,
    /// The machines that have responded.
    pub answered: BTreeSet<MachineName>,
    /// Whether a machine cannot be queried because of an expired certificate. The missing response then says nothing
    /// about the quorum.
    pub has_expired_certificate: bool,
}

impl Reports {
    /// Queries all machines at once. It needs no quorum.
    pub fn fetch(kv: &Kv) -> Self {
        let mut reports = Self::default();
        for (name, answer) in kv.healths() {
            if answer.is_ok() {
                reports.answered.insert(name.clone());
            }
            let problems = match answer {
                Ok(health) => problems_in(&health),
                Err(error) => {
                    let expiry = expiry(&name, &error);
                    reports.has_expired_certificate |= expiry.is_some();
                    Vec::from_iter(expiry)
                }
            };
            if !problems.is_empty() {
                reports.problems.insert(name, problems);
            }
        }
        reports
    }

    /// Adds problems from two more sources. One is the engine of each running machine that has no problem listed yet.
    /// The other is the health report of each worker that joined by itself, whose fleetd can be reached only through
    /// the fleet. Call this only while the store has a leader.
    pub fn add_indirect(
        &mut self,
        context: &Context,
        kv: &Kv,
        cluster: &Cluster,
        probed: &BTreeMap<MachineName, Liveness>,
    ) {
        let query = &|name: &MachineName| {
            let mut problems = of_engine(&engine_info(&Machine::load(context, name).ok()?));
            // A store timeout here means only one slow request, because the store has a leader and this machine's
            // fleetd reports no lag.
            problems.retain(|it| !is_store_timeout(it) && !it.starts_with(STORE_SILENT));
            Some((name.clone(), problems))
        };
        let running = probed.iter().filter(|(_, it)| it.state == Some(State::Running)).map(|(name, _)| name);
        let silent = running.filter(|name| !self.problems.contains_key(*name));
        let mut found: Vec<_> = std::thread::scope(|scope| {
            let queries: Vec<_> = silent.map(|name| scope.spawn(move || query(name))).collect();
            queries.into_iter().filter_map(|query| query.join().ok()?).collect()
        });
        let is_running_worker = |it: &Liveness| crate::joined::is_worker(&it.machine) && !it.is_unreachable;
        let joined =
            cluster.members.iter().filter(|(name, _)| probed.get(*name).is_some_and(is_running_worker));
        found.extend(joined.filter_map(|(name, member)| {
            let health = kv.health_of(member.machine?).ok()?;
            Some((name.clone(), problems_in(&health)))
        }));
        self.problems.extend(found.into_iter().filter(|(_, problems)| !problems.is_empty()));
    }
}

/// Returns the problems that a running machine's fleetd reports, or else those that its engine reports.
pub fn of_machine(context: &Context, machine: &Machine) -> Vec<String> {
    let name = &machine.record.name;
    let cluster = machine.record.host_options.cluster.as_ref();
    let of_fleet = cluster.and_then(|cluster| Kv::of(context, cluster).ok()).and_then(|mut kv| {
        kv.retain(|other| other == name);
        Reports::fetch(&kv).problems.remove(name)
    });
    of_fleet.unwrap_or_else(|| {
        let info = engine_info(machine);
        if info.is_null() {
            return Vec::from_iter(failed_disk(machine));
        }
        let repair = warnings(&info).filter(|it| it.starts_with(filesystem_errors::REPAIRED));
        repair.map(str::to_owned).chain(of_engine(&info)).collect()
    })
}

/// Returns the report of a machine whose state disk has failed. Such a machine has stopped its daemons, so this uses
/// ssh.
pub fn failed_disk(machine: &Machine) -> Option<String> {
    let command = format!("head -c 1000 {}", filesystem_errors::FAILURE_FILE);
    let text = ssh::output_as_root(machine, &command, SSH_TIMEOUT).ok()?;
    Some(text.lines().next()?.replace(char::is_control, " "))
}

/// Extracts the problems from fleetd's health report. Problems of the store are left out, because each store member
/// reports its own problems.
fn problems_in(health: &Value) -> Vec<String> {
    let problems = health["problems"].as_array().into_iter().flatten().filter(|it| it["kind"] != "store");
    problems.filter_map(|it| Some(format!("{}; {}", it["cause"].as_str()?, it["remedy"].as_str()?))).collect()
}

fn expiry(name: &MachineName, error: &str) -> Option<String> {
    // Match the text of rustls' messages, because a connection error keeps only the text of its cause. A TLS alert
    // means that the machine rejected this workstation's certificate.
    let whose = if error.contains("alert") { "this workstation's certificate" } else { "its certificate" };
    let remedy = format!("if the clocks are right, `rmachine regenerate-certs {name}` issues another");
    error.to_lowercase().contains("expired").then(|| format!("{whose} for the cluster has expired; {remedy}"))
}

/// Returns the engine's `/info`, or null if the engine does not answer.
pub fn engine_info(machine: &Machine) -> Value {
    let info =
        machine.url().and_then(|url| engine::get(&url, &machine.place.dir, "/info", scaled(INFO_TIMEOUT)));
    info.ok().and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or_default()
}

fn warnings(info: &Value) -> impl Iterator<Item = &str> {
    let warnings = info["Warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    warnings.filter_map(|it| it.strip_prefix(WARNING_PREFIX))
}

/// Returns the error of a machine's swarm node, and the warnings of full or damaged disks.
fn of_engine(info: &Value) -> Vec<String> {
    let disk_prefix = engine_node_api::DISK_FULL.trim_start_matches(WARNING_PREFIX);
    let disks = warnings(info).filter(|it| it.starts_with(disk_prefix));
    info["Swarm"]["Error"]
        .as_str()
        .filter(|it| !it.is_empty())
        .into_iter()
        .chain(disks)
        .map(str::to_owned)
        .collect()
}

//! Queries a cluster's machines for a [`Report`]. It judges nothing.

use std::time::Duration;

use machine_cluster::applications::Applications;
use machine_cluster::health::{self, Reports};
use machine_cluster::keys::MEMBER;
use machine_cluster::kv::Kv;
use machine_cluster::liveness::{self, is_there};
use machine_cluster::quorum::{Observation, machine_of, observe_through};
use machine_cluster::{
    addresses, authority, backups, cluster, hardening, joined, kubernetes, moved, roster, switch, turn,
};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::{diagnosis, engine};
use machine_pki::Certificate;
use machine_types::{MachineName, State};
use serde_json::Value;
use time::OffsetDateTime;

use super::report::{MachineReport, Report};
use crate::commands::cluster::harden::facts;
use crate::commands::upgrade::status::Updates;
use crate::kernel_age::Kernel;

/// Collects the current facts about a cluster.
pub(super) fn report(context: &Context, name: &MachineName) -> Result<Report, Failure> {
    let report = with_known_machines(context, name)?;
    if report.unknown_members.is_empty() {
        return Ok(report);
    }
    // Another workstation may have added those members, which only the cluster's list can show.
    match roster::update(context, name) {
        Ok(()) => with_known_machines(context, name),
        Err(_) => Ok(Report { is_list_stale: true, ..report }),
    }
}

fn with_known_machines(context: &Context, name: &MachineName) -> Result<Report, Failure> {
    let record = cluster::load(context, name)?;
    let probed = liveness::probe(context, &record);
    let mut kv = Kv::of(context, name)?;
    kv.retain(|machine| !probed.get(machine).is_some_and(|it| it.is_unreachable));
    let mut observation = observe_through(&kv, &record)?;
    let is_silent = observation.statuses.is_empty() && kv.endpoints().next().is_some();
    if is_silent {
        machine_cluster::users::check_credential(context, name)?;
    }
    if is_silent && authority::reach_manager(context, name).is_some() {
        kv = Kv::of(context, name)?;
        observation = observe_through(&kv, &record)?;
    }
    let leader = observation.leader();
    let Observation { quorum, members, statuses, unobserved, .. } = observation;
    let mut reports = Reports::fetch(&kv);
    // Ignore errors: older managers have no floating addresses, and managers that do not answer are reported anyway.
    let addresses = addresses::list(&kv, |machine| reports.answered.contains(machine)).unwrap_or_default();
    let backups = backups::reports(&kv, |machine| reports.answered.contains(machine));
    let older = hardening::older_machines(&kv, &reports.answered);
    // Keep only the members that know the current leader. The others would hold a request until they have a leader.
    kv.retain(|machine| statuses.get(machine).is_some_and(|status| Some(status.leader) == leader));
    let serving = kv.endpoints().next().map(|(member, _)| member);
    let fleet = Fleet::fetch(context, name, &kv);
    let fleet_error = fleet.as_ref().err().map(|failure| failure.message.clone());
    if fleet.is_ok() {
        reports.add_indirect(context, &kv, &record, &probed);
    }
    let fleet = fleet.unwrap_or_default();

    let mut machines = Vec::new();
    for (machine, member) in &record.members {
        let own = probed.get(machine).map(|it| &it.machine);
        let state = probed.get(machine).and_then(|it| it.state);
        let status = statuses.get(machine);
        let id = joined::fleet_id(context, machine, member).unwrap_or_default();
        let registered = fleet.machines.iter().find(|it| it["id"] == *id);
        let has_answered = reports.answered.contains(machine);
        let mut problems = reports.problems.remove(machine).unwrap_or_default();
        if registered.is_none() && !has_answered && state == Some(State::Running) {
            problems.extend(own.and_then(health::failed_disk));
        }
        let release = fleet.updates.release(&id, own);
        machines.push(MachineReport {
            name: machine.clone(),
            address: member.address,
            is_worker: member.worker,
            is_recorded: is_there(context, machine),
            state,
            start_advice: own.and_then(diagnosis::start_by_hand),
            diagnosis: own.zip(state).and_then(|(own, state)| diagnosis::problem(own, state)),
            member: members.iter().find(|it| machine_of(&record, it).as_ref() == Some(machine)).cloned(),
            revision: status.map(|status| status.revision),
            store_errors: status.iter().flat_map(|status| status.own_errors()).cloned().collect(),
            is_in_fleet: registered.is_some(),
            is_draining: registered.is_some_and(|it| it["draining"] == true),
            clock: reports.clocks.get(machine).copied(),
            kernel: release.as_deref().and_then(Kernel::of),
            release,
            update: fleet.updates.activity(&id),
            certificate_days: match own {
                Some(own) if has_answered => days_left_in_use(context, name, own),
                Some(own) if problems.is_empty() => days_left_as_issued(context, name, own),
                _ => None,
            },
            problems,
            id,
        });
    }

    let mut unknown_members = members.clone();
    unknown_members.retain(|it| machine_of(&record, it).is_none() && !unobserved.contains(&it.id));
    let mut running = probed.values().filter(|it| it.state == Some(State::Running));
    let has_workers = record.members.len() > members.len();
    let needs_advice = !quorum.has_majority() && !reports.has_expired_certificate;
    let mut unfinished = machine_cluster::unfinished::problems(context, name, &kv);
    unfinished.extend(fleet.updates.problem(name));
    unfinished.extend(fleet.updates.removal_problem());
    unfinished.extend(crate::volumes::after_loss::on_former_members(context, name, &fleet.volume_records));
    let mut kubernetes_problems = Vec::new();
    // Errors are ignored here, because a store or an engine that does not answer is reported as a problem.
    let safety = serving.and_then(|member| facts::gather(context, name, member, older).ok().flatten());
    Ok(Report {
        quorum_advice: needs_advice.then(|| moved::advice(context, &quorum)),
        leader,
        unknown_members,
        is_list_stale: false,
        fleet_error,
        machines,
        units: fleet.units,
        alarms: kv.alarms().unwrap_or_default(),
        is_switch_gone: running.any(|it| switch::is_missing_for(context, &it.machine)),
        unfinished,
        exposed_keys: machine_cluster::rotation::exposed::notes(context, name, &kv),
        applications: fleet.applications,
        volumes: fleet.volumes,
        volume_records: fleet.volume_records,
        time: crate::volumes::now(),
        addresses,
        backups,
        updates: fleet.updates.notes(),
        kubernetes: kubernetes::status::report(
            context,
            &record,
            quorum.has_majority(),
            &mut kubernetes_problems,
        ),
        kubernetes_problems,
        lock: fleet.lock,
        warnings: match &safety {
            Some(safety) if has_workers => {
                safety.openings.iter().map(|it| hardening::warning(name, it)).collect()
            }
            _ => Vec::new(),
        },
        safety,
        quorum,
        members,
    })
}

/// The facts that are available only while the fleet answers.
#[derive(Default)]
struct Fleet {
    machines: Vec<Value>,
    units: Vec<Value>,
    updates: Updates,
    volumes: Vec<(String, bool)>,
    volume_records: volume_health::Listing,
    applications: Vec<String>,
    lock: Option<Value>,
}

impl Fleet {
    fn fetch(context: &Context, name: &MachineName, kv: &Kv) -> Result<Self, Failure> {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let applications = kv.endpoints().next().map(|(member, _)| Applications::new(context, name, member));
        Ok(Self {
            machines: list(&kv.fleet("/machines")?["machines"]),
            units: list(&or_warn("units", kv.fleet("/state"))["states"]),
            updates: or_warn("updates", Updates::fetch(kv)),
            volumes: or_warn("volumes", kv.volume_notes()),
            volume_records: or_warn("the backups of volumes", crate::volumes::list(kv)).unwrap_or_default(),
            applications: applications.map(|it| it.problems()).unwrap_or_default(),
            lock: turn::holder(context, name),
        })
    }
}

/// Returns one part of the status. If fetching that part failed, prints a warning and returns a default, since the
/// other parts are still worth showing.
fn or_warn<T: Default>(part: &str, result: Result<T, Failure>) -> T {
    result.unwrap_or_else(|failure| {
        eprintln!("warning: {part} are not shown: {}", failure.message);
        T::default()
    })
}

/// Queries a machine for the days left on its certificate. The workstation's copy may be outdated, because the machine
/// renews the certificate itself.
fn days_left_in_use(context: &Context, cluster: &MachineName, machine: &Machine) -> Option<i64> {
    let at = cluster::endpoint(machine, machine_core::ports::FLEET_PORT)?;
    let cert = engine::server_certificate(&at, &context.store.cluster(cluster), Duration::from_secs(4))?;
    let end = OffsetDateTime::from_unix_timestamp(fleet_join::Issued::of(&cert)?.valid_until).ok()?;
    Some((end - OffsetDateTime::now_utc()).whole_days())
}

/// Returns the days left on the workstation's copy of a machine's certificate. Returns `None` if the copy is due for
/// renewal or is not signed by the cluster's CA, because the machine will have replaced that certificate by now.
fn days_left_as_issued(context: &Context, cluster: &MachineName, machine: &Machine) -> Option<i64> {
    let text = |path: std::path::PathBuf| std::fs::read_to_string(path).ok();
    let ca = text(context.store.cluster(cluster).join("ca.pem"))?;
    let cert = text(machine.place.dir.join(MEMBER[0]))?;
    let read = Certificate::read(&cert, &ca).ok()?;
    let now = OffsetDateTime::now_utc();
    (read.signed_by_authority && !read.is_old(now)).then(|| (read.not_after - now).whole_days())
}

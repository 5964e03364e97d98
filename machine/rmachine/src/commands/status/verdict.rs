//! Decides from a [`Report`] whether a cluster is healthy, and which command helps with each problem. It does no I/O.

#[cfg(test)]
mod tests;

use machine_cluster::backups;
use machine_cluster::kv::KvMember;
use machine_cluster::liveness::absence;
use machine_types::State;
use serde_json::{Value, json};
use swarm_api::volumes::Volume;

use super::report::{MachineReport, Report};
use crate::commands::cluster::harden;

/// The seconds by which two machines' clocks may differ. An emulated machine on a busy computer stays well below this.
const CLOCK_TOLERANCE: i64 = 120;

/// Returns the status as `--format json` prints it.
pub(super) fn of(report: &Report) -> Value {
    let problems = problems(report);
    let leader = report.members.iter().find(|member| Some(member.id) == report.leader);
    let mut seen = json!({
        "Name": report.quorum.cluster,
        "Healthy": problems.is_empty() && leader.is_some(),
        "Leader": leader.map(|member| &member.name),
        "Members": report.members.len(),
        "Machines": Value::from_iter(report.machines.iter().map(|machine| row(report, machine))),
        "Units": report.units,
        "Alarms": report.alarms,
        "Updates": report.updates,
        "Problems": problems,
    });
    if let Some(holder) = &report.lock {
        seen["Lock"] = holder.clone();
    }
    if !report.warnings.is_empty() {
        seen["Warnings"] = json!(report.warnings);
    }
    if !report.addresses.is_empty() {
        seen["Addresses"] = json!(report.addresses);
    }
    for (place, target) in report.backups.values().flat_map(|report| report.targets()) {
        if target.newest > seen["Backups"][place].as_i64() {
            seen["Backups"][place] = json!(target.newest);
        }
    }
    let volumes: Vec<_> =
        report.volumes.iter().filter(|(_, is_waiting)| !is_waiting).map(|(note, _)| note).collect();
    if !volumes.is_empty() {
        seen["Volumes"] = json!(volumes);
    }
    let records = &report.volume_records;
    if !records.volumes.is_empty() {
        seen["VolumeBackups"] = records.volumes.iter().map(|status| volume_row(&status.volume)).collect();
    }
    let mut notes = Vec::from_iter(records.advice(report.quorum.cluster.as_str()));
    notes.extend_from_slice(&report.exposed_keys);
    notes.extend(report.safety.as_ref().and_then(|facts| harden::plan::note(facts, &report.quorum.cluster)));
    if !notes.is_empty() {
        seen["Notes"] = json!(notes);
    }
    if let Some(kubernetes) = &report.kubernetes {
        seen["Kubernetes"] = kubernetes.clone();
    }
    seen
}

fn volume_row(volume: &Volume) -> Value {
    json!({
        "Id": volume.id,
        "Name": volume.title(),
        "Machine": volume.hostname,
        "Users": volume.users,
        "LastBackup": volume.last_backup.as_ref().map(|backup| backup.time),
    })
}

fn row(report: &Report, machine: &MachineReport) -> Value {
    let role = match &machine.member {
        None => "-",
        Some(member) if member.is_learner => "learner",
        Some(member) if report.leader == Some(member.id) => "leader",
        Some(_) => "voter",
    };
    json!({
        "Name": machine.name,
        "Id": machine.id,
        "State": machine.state.map_or_else(|| "Unknown".to_owned(), |state| state.to_string()),
        "Address": machine.address,
        "Kv": role,
        "Revision": machine.revision,
        "Fleet": machine.is_in_fleet,
        "Draining": machine.is_draining,
        "Release": machine.release,
        "Kernel": machine.kernel.as_ref().map(|kernel| &kernel.version),
        "KernelDays": machine.kernel.as_ref().map(|kernel| kernel.days),
        "Update": machine.update,
        "Units": report.units.iter().filter(|unit| unit["machineID"] == *machine.id).count(),
        "CertificateDays": machine.certificate_days,
        "ClockOffset": machine.clock.map(|clock| clock.offset()),
    })
}

fn problems(report: &Report) -> Vec<String> {
    let cluster = &report.quorum.cluster;
    let mut problems = Vec::new();
    // fleet cannot work while the store has no leader, so only the store's problem is reported then.
    if let (Some(error), Some(_)) = (&report.fleet_error, report.leader) {
        problems.push(format!("the fleet does not answer: {error}"));
    }
    problems.extend_from_slice(&report.applications);
    problems.extend(of_store(report));
    problems
        .extend(report.volumes.iter().filter(|(_, is_waiting)| *is_waiting).map(|(note, _)| note.clone()));
    for status in &report.volume_records.volumes {
        for problem in report.volume_records.problems(status, cluster.as_str(), report.time) {
            problems.push(format!(
                "volume {}: {}: {}",
                status.volume.title(),
                problem.reason,
                problem.remedy
            ));
        }
    }
    for machine in &report.machines {
        let name = &machine.name;
        problems.extend(machine.problems.iter().map(|problem| format!("`{name}`: {problem}")));
        if machine.problems.is_empty() {
            problems.extend(of_machine(report, machine));
        }
        problems.extend(
            machine.store_errors.iter().map(|error| format!("the kv of `{name}` reports: {}", error.trim())),
        );
    }
    problems.extend(of_clocks(&report.machines));
    if report.is_switch_gone {
        problems.push(format!(
            "the switch is gone: `rmachine cluster start --cluster {cluster}` reconnects its machines"
        ));
    }
    problems.extend(report.unknown_members.iter().map(|member| of_unknown_member(report, member)));
    problems.extend_from_slice(&report.unfinished);
    problems.extend(report.alarms.iter().map(|alarm| format!("alarm {alarm}")));
    let failed = report.units.iter().filter(|unit| unit["systemdActiveState"] == "failed");
    problems.extend(failed.map(|unit| format!("unit {} failed", unit["name"].as_str().unwrap_or_default())));
    for summary in &report.addresses {
        problems
            .extend(summary.problem.iter().map(|problem| format!("address {}: {problem}", summary.address)));
    }
    problems.extend(backups::problems(&report.backups));
    problems.extend_from_slice(&report.kubernetes_problems);
    problems
}

fn of_store(report: &Report) -> Option<String> {
    let quorum = &report.quorum;
    if !quorum.has_majority() {
        return Some(match &report.quorum_advice {
            Some(advice) => format!("{quorum}: {advice}"),
            None => quorum.to_string(),
        });
    }
    let election = "the kv has no leader: an election takes a few seconds, if its members reach each other";
    report.leader.is_none().then(|| election.to_owned())
}

/// Returns the first problem of a machine that reports none itself.
fn of_machine(report: &Report, machine: &MachineReport) -> Option<String> {
    let cluster = &report.quorum.cluster;
    let name = &machine.name;
    let has_majority = report.quorum.has_majority();
    if let Some(problem) = of_absent_machine(report, machine) {
        // Without a majority, the advice to run `rm` would not help, and the store's problem names the machines.
        return has_majority.then_some(problem);
    }
    let is_unseen = !machine.is_in_fleet && report.fleet_error.is_none();
    match &machine.member {
        Some(_) if machine.revision.is_none() && !machine.is_worker => {
            Some(format!("the kv of `{name}` does not answer"))
        }
        Some(member) if member.is_learner && has_majority => Some(format!(
            "`{name}` is a learner, and does not vote in the kv: `rmachine cluster join --cluster {cluster} {name}` finishes its \
             joining"
        )),
        None if is_unseen && !machine.is_worker => Some(format!(
            "the fleet does not see `{name}`; if it has left the swarm: `rmachine cluster leave {name}`"
        )),
        _ => is_unseen.then(|| format!("the fleet does not see `{name}`")),
    }
}

fn of_absent_machine(report: &Report, machine: &MachineReport) -> Option<String> {
    let name = &machine.name;
    match (&machine.start_advice, &machine.diagnosis) {
        (Some(advice), _) if machine.state == Some(State::Stopped) => {
            Some(format!("`{name}` is stopped: {advice}; if it is lost: `rmachine rm {name}`"))
        }
        (_, Some(problem)) => Some(format!("`{name}`: {problem}")),
        _ => absence(&report.quorum.cluster, name, machine.is_recorded, machine.state),
    }
}

/// Returns a problem for each machine whose clock differs from the others'.
///
/// The machines are compared with each other, so a workstation's wrong clock is not blamed on the cluster. The clock
/// that agrees with the most others counts as right, and this workstation's clock only breaks a tie.
fn of_clocks(machines: &[MachineReport]) -> Vec<String> {
    let clocks: Vec<_> =
        machines.iter().filter_map(|machine| Some((&machine.name, machine.clock?))).collect();
    let right = clocks.iter().min_by_key(|(_, own)| {
        let dissent = clocks.iter().filter(|(_, other)| other.ahead_of(*own).abs() > CLOCK_TOLERANCE).count();
        (dissent, own.offset().abs() / CLOCK_TOLERANCE)
    });
    let Some((reference, right)) = right else { return Vec::new() };
    let mut problems = Vec::new();
    for (name, clock) in &clocks {
        let seconds = clock.ahead_of(*right);
        if seconds.abs() > CLOCK_TOLERANCE {
            let direction = if seconds > 0 { "ahead of" } else { "behind" };
            problems.push(format!(
                "the clock of `{name}` is {} min {direction} that of `{reference}`: give it a time server, or run \
                 `rmachine ssh {name} sudo date -s @$(rmachine ssh {reference} date +%s)`; on our image, \
                 `sudo hostos save-clock` then keeps the time through a restart",
                (seconds.abs() + 30) / 60
            ));
        }
    }
    problems
}

/// Describes a store member whose machine this workstation does not know.
fn of_unknown_member(report: &Report, member: &KvMember) -> String {
    let remove = format!("rmachine kvctl --cluster {} member remove {:x}", report.quorum.cluster, member.id);
    let who = if member.name.is_empty() { member.peer_urls.join(",") } else { member.name.clone() };
    if report.is_list_stale {
        return format!(
            "the member `{who}` is unknown here until the cluster's list of machines can be read; another workstation \
             may have added it"
        );
    }
    match (member.is_learner, member.name.is_empty()) {
        (false, false) => format!("`{who}` was removed here but still votes: `{remove}`"),
        (_, true) => format!("a member at {who} was announced, but its machine never came: `{remove}`"),
        (true, false) => format!("`{who}` was removed here but is still a member: `{remove}`"),
    }
}

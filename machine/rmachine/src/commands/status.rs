//! `rmachine status`: prints a machine's state as one word, or an overview of a cluster.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::applications::Applications;
use machine_cluster::health::{self, Reports};
use machine_cluster::keys::MEMBER;
use machine_cluster::kv::{Kv, KvMember};
use machine_cluster::liveness::{self, absence, is_there};
use machine_cluster::quorum::{Observation, machine_of, observe_through};
use machine_cluster::{addresses, authority, backups, cluster, joined, kubernetes, moved, switch};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, name_or_default};
use machine_control::{diagnosis, engine};
use machine_pki::Certificate;
use machine_types::{MachineName, State};
use machine_workstation::ports;
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::colour::red;
use crate::commands::upgrade::status::Updates;
use crate::kernel_age::{self, Kernel};
use crate::table::align;

/// Flags of `status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Show a whole cluster: machines, kv members, units, alarms,
    /// certificates
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    cluster: Option<MachineName>,
    /// Print a cluster's status as json
    #[arg(long, value_name = "json", requires = "cluster")]
    format: Option<String>,
    /// Seconds to wait for a daemon to respond
    #[arg(long, default_value_t = ANSWER_SECONDS, value_name = "SECONDS")]
    #[arg(value_parser = clap::value_parser!(u32).range(i64::from(ANSWER_SECONDS)..))]
    timeout: u32,
}

/// The default and minimum value of `--timeout`, in seconds. That timeout applies to reads from kv, fleet and the
/// engine.
const ANSWER_SECONDS: u32 = 4;
const LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn run(context: &Context, args: &Status) -> Result<ExitCode, Failure> {
    scaled_timeout::set(scaled_timeout::DEFAULT * args.timeout / ANSWER_SECONDS);
    let Some(name) = &args.cluster else {
        let name = name_or_default(context, args.name.as_ref())?;
        let machine = Machine::load(context, &name)?;
        let state = machine.state(LIMIT)?;
        say!("{state}");
        if kernel_age::is_shown()
            && let Some(kernel) = kernel_of(&machine, state)
        {
            eprintln!("{kernel}");
        }
        let mut problems = Vec::from_iter(diagnosis::problem(&machine, state));
        if problems.is_empty() && state == State::Running {
            problems = health::of_machine(context, &machine);
        }
        if state == State::Running {
            problems.extend(
                diagnosis::out_of_memory(&machine).map(|(cause, remedy)| format!("{cause}: {remedy}")),
            );
        }
        problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
        ports::warnings(&machine).iter().for_each(|warning| eprintln!("warning: {warning}"));
        return Ok(ExitCode::SUCCESS);
    };
    machine_cluster::discovery::adopt(context, name, &[], None)?;
    moved::follow_cluster(context, name);
    joined::refresh_cluster(context, name, Duration::ZERO);
    let mut seen = look(context, name)?;
    // Request the member list only if fleet answers. Without a leader, the request would just wait.
    let fleet_answers =
        seen["Machines"].as_array().into_iter().flatten().any(|machine| machine["Fleet"] == true);
    if fleet_answers && !joined::refresh_cluster(context, name, LIMIT).is_empty() {
        seen = look(context, name)?;
    }
    joined::pin_managers(context, name);
    match args.format.as_deref() {
        None => print(&seen),
        Some("json") => say!("{seen:#}"),
        Some(other) => {
            return Err(Failure::new(format!("`{other}` is not a valid format of status")).hint("use json"));
        }
    }
    for warning in seen["Warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        eprintln!("warning: {warning}");
    }
    if let Some(holder) = seen.get("Lock") {
        eprintln!("note: the cluster is locked: {}", machine_cluster::turn::describe(holder));
    }
    machine_cluster::ports::warn_of_closed(context, name);
    Ok(if seen["Healthy"] == true { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the kernel that a running machine's engine reports. For a machine that is not running, returns the kernel in
/// its record, or `None` if the machine has a boot disk and may therefore have updated itself.
fn kernel_of(machine: &Machine, state: State) -> Option<Kernel> {
    if state == State::Running {
        Kernel::of(health::engine_info(machine)["OSVersion"].as_str()?)
    } else if machine.record.driver["Boot"].is_string() {
        None
    } else {
        Kernel::of(&machine.driver.image()?)
    }
}

/// Collects the current status of a cluster.
pub(super) fn look(context: &Context, name: &MachineName) -> Result<Value, Failure> {
    let kept = cluster::load(context, name)?;
    let probed = liveness::probe(context, &kept);
    let mut kv = Kv::of(context, name)?;
    kv.retain(|machine| !probed.get(machine).is_some_and(|it| it.is_unreachable));
    let mut observation = observe_through(&kv, &kept)?;
    let is_silent = observation.statuses.is_empty() && kv.endpoints().next().is_some();
    if is_silent && authority::reach_manager(context, name).is_some() {
        kv = Kv::of(context, name)?;
        observation = observe_through(&kv, &kept)?;
    }
    let leader = observation.leader();
    let Observation { quorum, members, statuses, unobserved, .. } = observation;
    let mut reports = Reports::fetch(&kv);
    // Ignore errors: older managers have no floating addresses, and managers that do not answer are reported below.
    let floating = addresses::list(&kv, |machine| reports.answered.contains(machine)).unwrap_or_default();
    let saved = backups::reports(&kv, |machine| reports.answered.contains(machine));
    // Keep only the members that know the current leader. The others would hold a request until they have a leader.
    kv.retain(|machine| statuses.get(machine).is_some_and(|status| Some(status.leader) == leader));
    let mut problems = Vec::new();
    let fleet = match kv.fleet("/machines") {
        Ok(fleet) => fleet,
        // fleet cannot work while the store has no leader, so report only the store's problem.
        Err(_) if leader.is_none() => Value::Null,
        Err(failure) => {
            problems.push(format!("the fleet does not answer: {}", failure.message));
            Value::Null
        }
    };
    if !fleet.is_null() {
        reports.add_indirect(context, &kv, &kept, &probed);
        if let Some((member, _)) = kv.endpoints().next() {
            problems.extend(Applications::new(context, name, member).problems());
        }
    }
    if !quorum.has_majority() && reports.has_expired_certificate {
        // Do not advise recovering the cluster, which is the wrong remedy for an expired certificate.
        problems.push(quorum.to_string());
    } else if !quorum.has_majority() {
        problems.push(format!("{quorum}: {}", moved::advice(context, &quorum)));
    } else if leader.is_none() {
        problems.push(
            "the kv has no leader: an election takes a few seconds, if its members reach each other".into(),
        );
    }
    let states = if fleet.is_null() { Value::Null } else { or_warn("units", kv.fleet("/state")) };
    let units = states["states"].as_array().cloned().unwrap_or_default();
    let updates = if fleet.is_null() { Updates::default() } else { or_warn("updates", Updates::fetch(&kv)) };
    let notes = if fleet.is_null() { Vec::new() } else { or_warn("volumes", kv.volume_notes()) };
    let mut volumes = Vec::new();
    for (note, is_waiting) in notes {
        if is_waiting {
            problems.push(note);
        } else {
            volumes.push(note);
        }
    }
    let mut machines = Vec::new();
    for (machine, member) in &kept.members {
        let own = probed.get(machine).map(|it| &it.machine);
        let state = probed.get(machine).and_then(|it| it.state);
        let status = statuses.get(machine);
        let vote = members.iter().find(|found| machine_of(&kept, found).as_ref() == Some(machine));
        let id = joined::fleet_id(context, machine, member).unwrap_or_default();
        let registered = fleet["machines"].as_array().and_then(|all| all.iter().find(|it| it["id"] == *id));
        let in_fleet = registered.is_some();
        let is_there = is_there(context, machine);
        let diagnosis = own.zip(state).and_then(|(own, state)| diagnosis::problem(own, state));
        let diagnosis = diagnosis.map(|problem| format!("`{machine}`: {problem}"));
        let mut reported = reports.problems.remove(machine).unwrap_or_default();
        let is_silent = !in_fleet && !reports.answered.contains(machine);
        if is_silent && state == Some(State::Running) {
            reported.extend(own.and_then(health::failed_disk));
        }
        if !reported.is_empty() {
            problems.extend(reported.iter().map(|problem| format!("`{machine}`: {problem}")));
        } else if let Some(own) = own.filter(|own| machine_control::address::stored(own).is_some())
            && state == Some(State::Stopped)
        {
            if quorum.has_majority() {
                let remedy = diagnosis::how_to_start(own);
                problems.push(format!(
                    "`{machine}` is stopped: {remedy}; if it is lost: `rmachine rm {machine}`"
                ));
            }
        } else if state == Some(State::Stopped) && joined::membership_of(context, machine).is_some() {
            problems.push(format!("`{machine}` is stopped: turn it on, or `rmachine rm {machine}`"));
        } else if let Some(problem) = diagnosis.or_else(|| absence(name, machine, is_there, state)) {
            // Without a majority, the advice to run `rm` would not help. The quorum problem above already says which
            // machines to start.
            if quorum.has_majority() {
                problems.push(problem);
            }
        } else if status.is_none() && vote.is_some() && !member.worker {
            problems.push(format!("the kv of `{machine}` does not answer"));
        } else if !in_fleet && !fleet.is_null() && vote.is_none() && !member.worker {
            problems.push(format!("the fleet does not see `{machine}`; if it has left the swarm: `rmachine cluster leave {machine}`"));
        } else if !in_fleet && !fleet.is_null() {
            problems.push(format!("the fleet does not see `{machine}`"));
        }
        let errors = status.iter().flat_map(|status| status.own_errors());
        problems.extend(errors.map(|error| format!("the kv of `{machine}` reports: {}", error.trim())));
        let release = updates.release(&id, own);
        let kernel = release.as_deref().and_then(Kernel::of);
        let certificate_days = match own {
            Some(own) if reports.answered.contains(machine) => days_left_in_use(context, name, own),
            Some(own) if reported.is_empty() => days_left_as_issued(context, name, own),
            _ => None,
        };
        machines.push(json!({
            "Name": machine,
            "Id": id,
            "State": state.map_or_else(|| "Unknown".to_owned(), |state| state.to_string()),
            "Address": member.address,
            "Kv": role(vote, leader),
            "Revision": status.map(|status| status.revision),
            "Fleet": in_fleet,
            "Draining": registered.is_some_and(|it| it["draining"] == true),
            "Release": release,
            "Kernel": kernel.as_ref().map(|kernel| &kernel.version),
            "KernelDays": kernel.as_ref().map(|kernel| kernel.days),
            "Update": updates.activity(&id),
            "Units": units.iter().filter(|unit| unit["machineID"] == *id).count(),
            "CertificateDays": certificate_days,
        }));
    }
    let runs = |machine: &Value| machine["State"] == "Running";
    if !kept.is_routed() && machines.iter().any(runs) && !switch::is_there(context, name) {
        problems.push(format!("the switch is gone: `rmachine cluster start {name}` reconnects its machines"));
    }
    let unknown = members
        .iter()
        .filter(|member| machine_of(&kept, member).is_none() && !unobserved.contains(&member.id));
    problems.extend(unknown.map(|member| unknown_member(name, member)));
    problems.extend(machine_cluster::unfinished::problems(context, name, &kv));
    let alarms = kv.alarms().unwrap_or_default();
    problems.extend(alarms.iter().map(|alarm| format!("alarm {alarm}")));
    let failed = units.iter().filter(|unit| unit["systemdActiveState"] == "failed");
    problems.extend(failed.map(|unit| format!("unit {} failed", unit["name"].as_str().unwrap_or_default())));
    problems.extend(
        floating.iter().filter_map(|it| Some(format!("address {}: {}", it.address, it.problem.as_ref()?))),
    );
    problems.extend(backups::problems(&saved));
    let kubernetes = kubernetes::status::report(context, &kept, quorum.has_majority(), &mut problems);
    let leading = members.iter().find(|member| Some(member.id) == leader).map(|member| member.name.clone());
    let mut seen = json!({
        "Name": name,
        "Healthy": problems.is_empty() && leading.is_some(),
        "Leader": leading,
        "Members": members.len(),
        "Machines": machines,
        "Units": units,
        "Alarms": alarms,
        "Updates": updates.notes(),
        "Problems": problems,
    });
    if !fleet.is_null()
        && let Some(holder) = machine_cluster::turn::holder(context, name)
    {
        seen["Lock"] = holder;
    }
    let has_workers = kept.members.len() > members.len();
    if has_workers && let Some((member, _)) = kv.endpoints().next() {
        let warnings = machine_cluster::hardening::warnings(context, name, member);
        if !warnings.is_empty() {
            seen["Warnings"] = json!(warnings);
        }
    }
    if !floating.is_empty() {
        seen["Addresses"] = json!(floating);
    }
    for (place, target) in saved.values().flat_map(|report| report.targets()) {
        if target.newest > seen["Backups"][place].as_i64() {
            seen["Backups"][place] = json!(target.newest);
        }
    }
    if !volumes.is_empty() {
        seen["Volumes"] = json!(volumes);
    }
    if let Some(kubernetes) = kubernetes {
        seen["Kubernetes"] = kubernetes;
    }
    Ok(seen)
}

/// Returns one part of the status. If fetching that part failed, prints a warning and returns a default, since the
/// other parts are still worth showing.
fn or_warn<T: Default>(part: &str, result: Result<T, Failure>) -> T {
    result.unwrap_or_else(|failure| {
        eprintln!("warning: {part} are not shown: {}", failure.message);
        T::default()
    })
}

/// Describes a store member whose machine is not in the cluster.
fn unknown_member(cluster: &MachineName, member: &KvMember) -> String {
    let remove = format!("rmachine kvctl --cluster {cluster} member remove {:x}", member.id);
    let who = if member.name.is_empty() { member.peer_urls.join(",") } else { member.name.clone() };
    match (member.is_learner, member.name.is_empty()) {
        (false, false) => format!("`{who}` was removed here but still votes: `{remove}`"),
        (_, true) => format!("a member at {who} was announced, but its machine never came: `{remove}`"),
        (true, false) => format!("`{who}` was removed here but is still a member: `{remove}`"),
    }
}

fn role(member: Option<&KvMember>, leader: Option<u64>) -> &'static str {
    match member {
        None => "-",
        Some(member) if member.is_learner => "learner",
        Some(member) if leader == Some(member.id) => "leader",
        Some(_) => "voter",
    }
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

fn print(seen: &Value) {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".into(),
        Value::Bool(yes) => if *yes { "yes" } else { "no" }.into(),
        other => other.to_string(),
    };
    let columns =
        ["Name", "State", "Address", "Kv", "Revision", "Fleet", "Units", "CertificateDays", "Release"];
    let mut lines = vec![
        ["MACHINE", "STATE", "ADDRESS", "KV", "REVISION", "FLEET", "UNITS", "CERT DAYS", "RELEASE"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for machine in seen["Machines"].as_array().into_iter().flatten() {
        let cell = |column| match column {
            "Fleet" if machine["Draining"] == true => "draining".to_owned(),
            _ => text(&machine[column]),
        };
        lines.push(columns.map(cell).to_vec());
    }
    let health = if seen["Healthy"] == true { "healthy".to_owned() } else { red("NOT healthy") };
    say!("cluster {}: {health}, leader {}", text(&seen["Name"]), text(&seen["Leader"]));
    put!("{}", align(&lines));
    let units = seen["Units"].as_array().map(Vec::as_slice).unwrap_or_default();
    if !units.is_empty() {
        let mut lines = vec![["UNIT", "ACTIVE", "SUB", "MACHINE"].map(str::to_owned).to_vec()];
        for unit in units {
            let machines = seen["Machines"].as_array().map(Vec::as_slice).unwrap_or_default();
            let named = machines.iter().find(|machine| machine["Id"] == unit["machineID"]);
            let name = named.map_or_else(|| text(&unit["machineID"]), |machine| text(&machine["Name"]));
            let [unit, active, sub] =
                ["name", "systemdActiveState", "systemdSubState"].map(|field| text(&unit[field]));
            // The fleet keeps a machine's last report until its lease ends.
            let is_lost = named.is_some_and(|machine| machine["State"] == "Stopped");
            lines.push(if is_lost {
                vec![unit, "lost".into(), "-".into(), name]
            } else {
                vec![unit, active, sub, name]
            });
        }
        say!("");
        put!("{}", align(&lines));
    }
    print_kubernetes(&seen["Kubernetes"]);
    for address in seen["Addresses"].as_array().into_iter().flatten().filter(|it| it["Holder"].is_string()) {
        say!("address: {} is held by {}", text(&address["Address"]), text(&address["Holder"]));
    }
    for machine in seen["Machines"].as_array().into_iter().flatten().filter(|it| it["Update"].is_string()) {
        say!("update: {}: {}", text(&machine["Name"]), text(&machine["Update"]));
    }
    for note in seen["Updates"].as_array().into_iter().flatten() {
        say!("update: {}", text(note));
    }
    for (place, time) in seen["Backups"].as_object().into_iter().flatten() {
        let minutes =
            (OffsetDateTime::now_utc().unix_timestamp() - time.as_i64().unwrap_or_default()).max(0) / 60;
        say!("backup: to {place}, {} h {} min ago", minutes / 60, minutes % 60);
    }
    for note in seen["Volumes"].as_array().into_iter().flatten() {
        say!("{} {}", red("volume:"), text(note));
    }
    for problem in seen["Problems"].as_array().into_iter().flatten() {
        say!("{} {}", red("problem:"), text(problem));
    }
    if kernel_age::is_shown() {
        let mut kernels: BTreeMap<Kernel, Vec<String>> = BTreeMap::new();
        for machine in seen["Machines"].as_array().into_iter().flatten() {
            if let Some(kernel) = machine["Release"].as_str().and_then(Kernel::of) {
                kernels.entry(kernel).or_default().push(text(&machine["Name"]));
            }
        }
        kernels.iter().for_each(|(kernel, names)| eprintln!("{}: {kernel}", names.join(", ")));
    }
}

fn print_kubernetes(seen: &Value) {
    let Some(version) = seen["Version"].as_str() else { return };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    say!(
        "\nKubernetes {version}{}",
        if seen["Encrypted"] == true { ", encrypted between nodes" } else { "" }
    );
    let mut lines = vec![["NODE", "STATUS", "VERSION", "PODS"].map(str::to_owned).to_vec()];
    let nodes = seen["Nodes"].as_array().into_iter().flatten();
    lines.extend(nodes.map(|node| ["Name", "State", "Version", "Pods"].map(|key| text(&node[key])).to_vec()));
    if lines.len() > 1 {
        put!("{}", align(&lines));
    }
    for note in seen["Notes"].as_array().into_iter().flatten() {
        say!("note: {}", text(note));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_without_a_machine_is_named_with_the_command_that_removes_it() {
        let cluster = "demo".parse().expect("a name");
        let member = |name: &str, is_learner| {
            KvMember::new(0xabc, name.into(), vec!["https://10.66.5.13:2380".into()], is_learner)
        };
        let remove = "`rmachine kvctl --cluster demo member remove abc`";
        assert_eq!(
            unknown_member(&cluster, &member("d", false)),
            format!("`d` was removed here but still votes: {remove}")
        );
        let announced = unknown_member(&cluster, &member("", true));
        assert!(announced.contains("https://10.66.5.13:2380") && announced.ends_with(remove), "{announced}");
    }
}

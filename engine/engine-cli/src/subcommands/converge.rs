//! Waits until services match their specs. As in the stock client, there is no time limit, because a task may wait for
//! a node that has yet to join. Unlike in the stock client, the wait also ends when tasks have finished, or when a
//! global service has no nodes to run on.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quiet_stdout::say;
use serde_json::{Value, json};

use crate::display::text;
use crate::flags::Options;
use crate::http::{CliError, Client, escape};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long tasks must stay up before a service counts as converged, unless the service sets its own monitor period.
const MONITOR: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// The service must converge on the spec that was sent, so a rollback counts as a failure.
    Spec,
    Rollback,
}

/// Waits for services to converge. With `--detach`, returns immediately.
pub(super) fn wait(
    client: &Client,
    options: &Options<'_>,
    ids: &[String],
    goal: Goal,
) -> Result<u8, CliError> {
    if options.is_set("detach")? {
        return Ok(0);
    }
    let is_quiet = options.is_set("quiet")?;
    let mut shown = BTreeSet::new();
    let mut show = |line: String| {
        if !is_quiet && shown.insert(line.clone()) {
            say!("{line}");
        }
    };
    // Each entry holds a service ID, the tasks that were up at the last poll, and the time when that set last changed.
    let mut pending: Vec<_> = ids.iter().map(|id| (id.as_str(), None, Instant::now())).collect();
    while !pending.is_empty() {
        std::thread::sleep(POLL_INTERVAL);
        for (id, before, since) in std::mem::take(&mut pending) {
            let filter = escape(&json!({ "id": { id: true } }).to_string());
            let service = client.list(&format!("/services?status=true&filters={filter}"))?.pop();
            let service = service.ok_or_else(|| CliError::Usage(format!("service {id} was removed")))?;
            let filter =
                escape(&json!({ "service": { id: true }, "_up-to-date": { "true": true } }).to_string());
            let tasks = client.list(&format!("/tasks?filters={filter}"))?;
            let name = text(&service["Spec"]["Name"]);
            for error in tasks.iter().filter_map(|task| task["Status"]["Err"].as_str()) {
                show(format!("{name}: {error}"));
            }
            let up = converged(&service, &tasks, goal)
                .map_err(|why| CliError::Usage(format!("service {name}: {why}")))?;
            let since = if up == before { since } else { Instant::now() };
            let monitor =
                service["Spec"]["UpdateConfig"]["Monitor"].as_u64().map_or(MONITOR, Duration::from_nanos);
            if up.as_ref().is_some_and(|tasks| tasks.is_empty() || since.elapsed() >= monitor) {
                show(format!("verify: Service {name} converged"));
            } else {
                pending.push((id, up, since));
            }
        }
    }
    Ok(0)
}

/// Returns the ids of the tasks that must stay up, or `None` if the service has not converged yet. `service` must have
/// its `ServiceStatus`, and `tasks` are the tasks of its current spec. Fails if an update was paused or rolled back.
pub fn converged_tasks(service: &Value, tasks: &[Value]) -> Result<Option<BTreeSet<String>>, String> {
    converged(service, tasks, Goal::Spec)
}

fn converged(service: &Value, tasks: &[Value], goal: Goal) -> Result<Option<BTreeSet<String>>, String> {
    let update = &service["UpdateStatus"];
    let mode = &service["Spec"]["Mode"];
    let count = |key: &str| service["ServiceStatus"][key].as_u64().unwrap_or(0);
    let policy = &service["Spec"]["TaskTemplate"]["RestartPolicy"]["Condition"];
    let is_done =
        |task: &&Value| task["Status"]["State"] == "complete" && (policy == "none" || policy == "on-failure");
    let done: BTreeSet<_> = tasks.iter().filter(is_done).map(|task| task["Slot"].as_u64()).collect();
    match update["State"].as_str().unwrap_or_default() {
        "updating" | "rollback_started" => return Ok(None),
        // A swarm pauses an update whenever a new task ends early, even one that is meant to run once.
        "paused" if !done.is_empty() && done.len() as u64 == count("DesiredTasks") => {}
        "paused" | "rollback_paused" => return Err(text(&update["Message"])),
        "rollback_completed" if goal == Goal::Spec => {
            return Err("the update failed and was rolled back".into());
        }
        _ => {}
    }
    if let Some(job) = mode.get("ReplicatedJob") {
        let total = job["TotalCompletions"].as_u64().or(job["MaxConcurrent"].as_u64()).unwrap_or(1);
        return Ok((count("CompletedTasks") >= total).then(BTreeSet::new));
    }
    if mode["GlobalJob"].is_object() {
        return Ok((count("CompletedTasks") > 0 && count("DesiredTasks") == 0).then(BTreeSet::new));
    }
    let is_up = |task: &&Value| task["Status"]["State"] == "running" && task["DesiredState"] == "running";
    let up: BTreeSet<String> = tasks.iter().filter(is_up).map(|task| text(&task["ID"])).collect();
    let desired = if mode["Global"].is_object() {
        if count("DesiredTasks") == 0 && tasks.iter().all(|task| is_done(&task)) {
            // The leader may not have created the tasks yet. Return a placeholder task, so that the caller waits for
            // the monitoring period.
            return Ok(Some([String::new()].into()));
        }
        count("DesiredTasks").max(1)
    } else {
        let runs_again =
            |slot: &Option<u64>| tasks.iter().filter(is_up).any(|task| task["Slot"].as_u64() == *slot);
        count("DesiredTasks").saturating_sub(done.iter().filter(|slot| !runs_again(slot)).count() as u64)
    };
    Ok((up.len() as u64 == desired && count("RunningTasks") == desired).then_some(up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_update_has_converged_once_every_replica_has_completed() {
        let mut service =
            json!({ "ServiceStatus": { "DesiredTasks": 1 }, "UpdateStatus": { "State": "paused" } });
        service["Spec"]["TaskTemplate"]["RestartPolicy"]["Condition"] = "none".into();
        let tasks = |state: &str| [json!({ "Slot": 1, "Status": { "State": state } })];
        assert_eq!(converged(&service, &tasks("complete"), Goal::Spec), Ok(Some(BTreeSet::new())));
        assert!(converged(&service, &tasks("failed"), Goal::Spec).is_err());
        service["ServiceStatus"]["DesiredTasks"] = 2.into();
        assert!(converged(&service, &tasks("complete"), Goal::Spec).is_err());
    }

    #[test]
    fn only_running_tasks_of_the_present_spec_count() {
        let mut service = json!({ "ServiceStatus": { "DesiredTasks": 1, "RunningTasks": 1 } });
        let tasks = [json!({ "ID": "t", "DesiredState": "running", "Status": { "State": "running" } })];
        assert_eq!(converged(&service, &[], Goal::Spec), Ok(None));
        assert_eq!(converged(&service, &tasks, Goal::Spec), Ok(Some(["t".into()].into())));
        service["UpdateStatus"]["State"] = "updating".into();
        assert_eq!(converged(&service, &tasks, Goal::Spec), Ok(None));
        service["UpdateStatus"]["State"] = "rollback_completed".into();
        assert!(converged(&service, &tasks, Goal::Spec).is_err());
        assert!(converged(&service, &tasks, Goal::Rollback).is_ok_and(|up| up.is_some()));
    }
}

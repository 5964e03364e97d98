//! Collects what explains a failed service: its last log lines, and the last result of its health check.

use engine_client::Request;
use machine_cluster::{cluster, joined};
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use serde_json::Value;

use super::swarm::{Swarm, id_of, items, text};
use crate::manager::Manager;

const LOG_LINES: usize = 20;
const HEALTH_LINES: usize = 5;
const LINE_LENGTH: usize = 400;
/// The exit code of a process that SIGKILL has ended.
const KILLED: i64 = 137;

/// Returns the lines to show about a service. Without a `task`, they are about the newest task that has a container.
pub(super) fn collect(swarm: &Swarm<'_>, service: &str, task: Option<Value>) -> Vec<String> {
    let task = match task.map_or_else(|| suspect(swarm, service), |task| Ok(Some(task))) {
        Ok(Some(task)) => task,
        Ok(None) => return Vec::new(),
        Err(failure) => return vec![format!("its tasks cannot be read: {}", failure.message)],
    };
    let container = text(&task["Status"]["ContainerStatus"]["ContainerID"]);
    if container.is_empty() {
        return Vec::new();
    }
    let mut lines = match log(swarm, &task) {
        Ok(log) if log.trim().is_empty() => vec!["its log is empty".to_owned()],
        Ok(log) => section("its last log lines:".to_owned(), &log, LOG_LINES),
        Err(failure) => vec![format!("its log cannot be read: {}", failure.message)],
    };
    match inspect(swarm, text(&task["NodeID"]), container) {
        Ok(container) => lines.extend(health(&container)),
        Err(failure) => lines.push(format!("its health check cannot be read: {}", failure.message)),
    }
    lines
}

fn suspect(swarm: &Swarm<'_>, service: &str) -> Result<Option<Value>, Failure> {
    let tasks = swarm.list(&Request::get("/tasks").with_filters(&[("service", &[service])]))?;
    let is_suspect =
        |task: &Value| matches!(text(&task["Status"]["State"]), "failed" | "starting" | "running");
    let created =
        |task: &Value| serde_json::from_value::<swarm_api::Timestamp>(task["CreatedAt"].clone()).ok();
    Ok(tasks
        .into_iter()
        .filter(is_suspect)
        .max_by_key(|task| (task["Status"]["State"] != "running", created(task))))
}

fn log(swarm: &Swarm<'_>, task: &Value) -> Result<String, Failure> {
    let request = Request::get(format!("/tasks/{}/logs", id_of(task)));
    let request = request.with("stdout", "1").with("stderr", "1").with("tail", &LOG_LINES.to_string());
    let manager = swarm.manager();
    let body = manager.try_send(&request)?.map_err(|error| manager.failure(&error))?;
    Ok(String::from_utf8_lossy(&without_frames(&body)).into_owned())
}

/// Joins the payloads of a log's frames. The log of a container with a terminal has no frames.
fn without_frames(mut log: &[u8]) -> Vec<u8> {
    let mut joined = Vec::new();
    while let [0..=3, 0, 0, 0, a, b, c, d, rest @ ..] = log {
        let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        let (payload, rest) = rest.split_at(length.min(rest.len()));
        joined.extend(payload);
        log = rest;
    }
    joined.extend(log);
    joined
}

/// Inspects a container on the engine of its node.
fn inspect(swarm: &Swarm<'_>, node: &str, container: &str) -> Result<Value, Failure> {
    let record = cluster::load(swarm.context, swarm.cluster)?;
    let found = record.members.iter().find(|(name, member)| {
        joined::fleet_id(swarm.context, name, member).is_some_and(|id| swarm_api::node_id(&id) == node)
    });
    let (name, _) =
        found.ok_or_else(|| Failure::new(format!("this workstation does not know node {node}")))?;
    let engine = Manager::at(Machine::load(swarm.context, name)?)?;
    let body = engine.try_send(&Request::inspect(container))?.map_err(|error| engine.failure(&error))?;
    serde_json::from_slice(&body).map_err(|error| engine.failure(&error))
}

fn health(container: &Value) -> Vec<String> {
    let checks = items(&container["State"]["Health"]["Log"]);
    // A check cannot begin while its container is being stopped, or is killed with it. That says nothing about the service.
    let has_run = |check: &&Value| {
        let output = text(&check["Output"]);
        let has_not_begun =
            output.starts_with("OCI runtime exec failed") || output.ends_with(" is not running");
        check["ExitCode"] != KILLED && !(check["ExitCode"] == -1 && has_not_begun)
    };
    let Some(check) = checks.iter().rfind(has_run).or(checks.last()) else { return Vec::new() };
    let test = items(&container["Config"]["Healthcheck"]["Test"]);
    let command: Vec<&str> = test.iter().skip(1).map(text).collect();
    let title = format!("its health check `{}` last exited with {}", command.join(" "), check["ExitCode"]);
    section(title, text(&check["Output"]), HEALTH_LINES)
}

/// Returns a title and the last lines of a program's output, without the characters that would control a terminal.
fn section(title: String, output: &str, limit: usize) -> Vec<String> {
    let lines: Vec<&str> = output.trim_end().lines().collect();
    let last = lines[lines.len().saturating_sub(limit)..].iter();
    let shown = last.map(|line| format!("  {:.LINE_LENGTH$}", line.replace(char::is_control, " ")));
    std::iter::once(title).chain(shown).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_log_is_read_with_and_without_frames() {
        assert_eq!(without_frames(b"\x01\0\0\0\0\0\0\x02a\n\x02\0\0\0\0\0\0\x09cut"), b"a\ncut");
        assert_eq!(without_frames(b"from a terminal\r\n"), b"from a terminal\r\n");
    }

    #[test]
    fn the_last_health_check_is_shown() {
        let cut_off = json!({ "ExitCode": -1, "Output": "OCI runtime exec failed: no such process" });
        let late = json!({ "ExitCode": -1, "Output": "container 155e7a is not running" });
        let log = json!([{ "ExitCode": 0 }, { "ExitCode": 7, "Output": "\u{1b}refused\n" }, { "ExitCode": 137 }, cut_off, late]);
        let container = json!({
            "Config": { "Healthcheck": { "Test": ["CMD", "curl", "localhost"] } },
            "State": { "Health": { "Log": log } },
        });
        assert_eq!(
            health(&container),
            ["its health check `curl localhost` last exited with 7", "   refused"]
        );
        assert!(health(&json!({})).is_empty());
    }
}

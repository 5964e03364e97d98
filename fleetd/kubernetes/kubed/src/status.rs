//! Implements `kubed status`. The command probes the programs directly, so it adds no work to an idle daemon and still
//! reports problems when the daemon is down.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use kube_client::objects::{Node, Object as _};
use kube_client::{Client, Error};
use kube_core::layout::{API_PORT, Program, UNIT};
use kube_core::{Problem, Status, service};
use serde::{Deserialize, Serialize};

use crate::files::{self, RUN};
use crate::member::Member;
use crate::{certificates, history, programs, units};

const TIMEOUT: Duration = Duration::from_secs(15);
/// The number of restarts after which an unresponsive program counts as failed.
const RESTARTS: u32 = 3;
const LONGEST_REASON: usize = 400;

/// The state that the daemon records for `kubed status`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// The serial number of the settings that the daemon has applied.
    pub(crate) serial: u64,
    /// Whether the daemon last acted as a manager.
    #[serde(default)]
    pub(crate) is_manager: bool,
    problem: Option<Problem>,
}

impl Notes {
    /// Notes and logs what the daemon waits for.
    pub(crate) fn set(&mut self, problem: Option<Problem>) {
        match &problem {
            _ if problem == self.problem => {}
            Some(Problem { reason, failed: true, .. }) => tracing::warn!(reason, "node is failing"),
            Some(Problem { reason, .. }) => tracing::info!(reason, "node is waiting"),
            None => tracing::info!("node has its settings"),
        }
        self.problem = problem;
        if let Err(error) = files::write(&path(), &serde_json::to_string(self).unwrap_or_default()) {
            tracing::warn!(error = %format!("{error:#}"), "status could not be written");
        }
    }
}

fn path() -> String {
    format!("{RUN}/notes.json")
}

pub(crate) async fn print() -> Result<()> {
    let mut status = Status::default();
    status.can_encrypt = swarm_agent::has_wireguard();
    status.default_version = Some(kube_core::Version::DEFAULT);
    status.installed = Path::new(&crate::install::unit_path()).exists();
    if !status.installed {
        status.problems.push(problem("kubed", "Kubernetes is not installed on this machine", false));
    } else if let Err(error) = observe(&mut status).await {
        status.problems.push(problem("kubed", &format!("{error:#}"), true));
    }
    status.ready = status.problems.is_empty();
    Ok(writeln!(std::io::stdout(), "{}", serde_json::to_string(&status)?)?)
}

async fn observe(status: &mut Status) -> Result<()> {
    // Read the notes before the other files, because the daemon writes the notes last.
    let notes = files::read(&path())?.and_then(|text| serde_json::from_str::<Notes>(&text).ok());
    let member = Member::load()?;
    let settings = files::load_cluster()?.map(|it| it.settings);
    let running = files::load_running()?;
    status.node.clone_from(&member.node.name);
    status.manager = member.is_manager;
    status.version = settings.as_ref().map(|it| it.version);
    status.api_server = running.api_server;
    status.kubelet = running.kubelet;
    status.program_bytes = status.version.map_or(0, programs::size);
    let mut daemon = match notes {
        Some(Notes { problem: Some(problem), .. }) => Some(problem),
        Some(notes) if notes.is_manager != member.is_manager => {
            Some(problem("kubed", "it has not applied the machine's new role yet", false))
        }
        _ if member.is_manager && history::is_replaced(member.node.address)? => {
            Some(problem("kubed", "kv's data was replaced, and the programs have not restarted yet", false))
        }
        Some(notes) if settings.is_some_and(|it| it.serial == notes.serial) => None,
        _ => Some(problem("kubed", "it has not applied the settings yet", false)),
    };
    if daemon.is_some() || units::systemctl(&["is-active", UNIT]).await.is_err() {
        daemon = unit_problem("kubed", UNIT).await.filter(|it| it.failed).or(daemon);
        daemon = daemon.or_else(|| Some(problem("kubed", "it is not running", false)));
    }
    let mut problems = Vec::new();
    for (program, version, url, path) in [
        (Program::ApiServer, running.api_server, format!("https://127.0.0.1:{API_PORT}"), "/readyz"),
        (Program::ControllerManager, running.kubelet, "https://127.0.0.1:10257".into(), "/healthz"),
        (Program::Scheduler, running.kubelet, "https://127.0.0.1:10259".into(), "/healthz"),
        (Program::Kubelet, running.kubelet, "http://127.0.0.1:10248".into(), "/healthz"),
    ] {
        if version.is_none() || !(member.is_manager || program == Program::Kubelet) {
            continue;
        }
        let client = if program == Program::Kubelet {
            Client::new(&url, None, None)
        } else {
            certificates::client(&url, "admin")?
        };
        match client.with_timeout(TIMEOUT).text(path).await {
            Ok(_) => status.api_server_ready |= program == Program::ApiServer,
            Err(error) => problems.push(match unit_problem(program.name(), &program.unit()).await {
                Some(problem) => problem,
                None => problem(program.name(), &unhealthy(&error), false),
            }),
        }
    }
    if daemon.is_none() && problems.is_empty() {
        problems.extend(node_problem(&member).await?.map(|reason| problem("node", &reason, false)));
    }
    // While the API server starts, the daemon is only waiting for it, so the API server's problem is listed first.
    let is_first =
        |it: &Problem| it.part == Program::ApiServer.name() && !daemon.as_ref().is_some_and(|it| it.failed);
    let at = usize::from(problems.first().is_some_and(is_first));
    problems.splice(at..at, daemon);
    status.problems = problems;
    Ok(())
}

/// Returns a problem if the unit has not been started or has ended with a failure.
async fn unit_problem(part: &str, unit: &str) -> Option<Problem> {
    let shown = units::systemctl(&["show", "-p", "ActiveState", "-p", "NRestarts", "-p", "Result", unit])
        .await
        .ok()?;
    let value =
        |name: &str| shown.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or("");
    let state = value("ActiveState");
    let restarts = value("NRestarts").parse().unwrap_or(0_u32);
    if state == "inactive" {
        return Some(problem(part, "it has not been started", false));
    }
    if state == "active" || value("Result") == "success" {
        return None;
    }
    let log = units::output("journalctl", &["-u", unit, "-n", "40", "-o", "cat", "--no-pager"])
        .await
        .unwrap_or_default();
    let reason =
        format!("it has ended ({}); see `journalctl -u {unit}`: {}", value("Result"), last_error(&log));
    Some(problem(part, &reason, restarts >= RESTARTS || state == "failed"))
}

/// Returns the last error line in a log. It recognises the error messages of Go programs and of our own programs.
fn last_error(log: &str) -> &str {
    let is_error = |line: &&str| {
        line.strip_prefix(['E', 'F']).is_some_and(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
            || ["Error:", "error:", "panic:", "fatal error:"].iter().any(|start| line.starts_with(start))
    };
    let line = log.lines().rev().find(is_error).or(log.lines().next_back()).unwrap_or_default();
    line.split_once("] ").map_or(line, |(_, message)| message)
}

/// Extracts the reason from a response of `/readyz` or `/healthz`, which marks failed checks with `[-]`.
fn unhealthy(error: &Error) -> String {
    let Error::Status { message, .. } = error else {
        return "it is starting, and does not answer yet".into();
    };
    let failed: Vec<&str> =
        message.lines().filter_map(|line| line.strip_prefix("[-]")?.split(' ').next()).collect();
    if failed.is_empty() {
        "it is not ready yet".into()
    } else {
        format!("it is not ready: {}", failed.join(", "))
    }
}

async fn node_problem(member: &Member) -> Result<Option<String>> {
    let identity = if member.is_manager { "admin" } else { "kubelet" };
    let client = certificates::client(&service::forwarder_url(), identity)?.with_timeout(TIMEOUT);
    let node = match client.get(&format!("{}/{}", Node::PATH, member.node.name)).await {
        Ok(node) => Node::decode(node)?,
        Err(error) if error.is_not_found() => return Ok(Some("it has not registered yet".into())),
        Err(error) => return Ok(Some(format!("{:#}", anyhow::Error::from(error)))),
    };
    if !node.is_ready() {
        let condition = node.status.conditions.iter().find(|it| it.r#type == "Ready");
        return Ok(Some(format!("it is not ready: {}", condition.map_or("", |it| &it.message))));
    }
    // Pods are refused until the default service account exists.
    let lacks_account =
        member.is_manager && client.get("/api/v1/namespaces/default/serviceaccounts/default").await.is_err();
    Ok(lacks_account.then(|| "the default service account does not exist yet".into()))
}

fn problem(part: &str, reason: &str, failed: bool) -> Problem {
    Problem { part: part.to_owned(), reason: reason.chars().take(LONGEST_REASON).collect(), failed }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_cause_of_an_exit_is_found_among_other_lines() {
        let log = "E1226 10:00:00.1 7 run.go:72] \"command failed\" err=\"no key\"\nI1226 bye\nFailed with result exit-code";
        assert_eq!(super::last_error(log), "\"command failed\" err=\"no key\"");
        assert_eq!(super::last_error("Usage:\nError: unknown flag: --x\nexited"), "Error: unknown flag: --x");
        assert_eq!(super::last_error("one\nkilled"), "killed");
    }
}

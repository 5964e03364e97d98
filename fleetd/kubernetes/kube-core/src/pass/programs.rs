//! Decides when to start and restart the Kubernetes programs.
//!
//! A manager starts its API server only while it holds the *turn*, a cluster-wide lock in kv, and keeps the lock until
//! the server is ready. An upgrade therefore restarts one server at a time. The lock also helps when the machines share
//! a slow computer. An API server exits if its post-start hooks miss their fixed deadlines. A starting server should
//! therefore not compete for the CPU with other starting servers, or with its node's other programs.

use std::time::Duration;

use super::{Next, Outcome, Pass, Rule, Step};
use crate::layout::Program;
use crate::state::View;
use crate::{Version, rollout};

/// The TTL of the cluster-wide lock for starting an API server. It is longer than a slow pass takes. If a manager is
/// lost while it holds the lock, the other managers have to wait this long.
pub const TURN_TTL: Duration = Duration::from_secs(60);
/// How long the node's other programs wait for its API server to become ready. After this time they stop waiting, but
/// the API server is left running.
pub const START_LIMIT: Duration = Duration::from_secs(300);

const NOT_READY: &str = "its API server is not ready yet";

/// The state of a node's own API server.
enum Server {
    /// The server needs no action.
    Settled,
    /// The server is starting or about to start, and the node's other programs wait.
    Starting(&'static str),
    /// The server waits for something that may take long.
    Blocked(String),
}

impl Pass {
    /// Starts and upgrades the node's programs. Returns the reason if they must wait.
    pub(super) fn run_programs(&self, desired: Version) -> Rule<Option<String>> {
        let server = if self.node.is_manager { self.run_api_server(desired)? } else { Server::Settled };
        let blocked = match server {
            Server::Starting(reason) => return Ok(Some(reason.to_owned())),
            Server::Blocked(reason) => Some(reason),
            Server::Settled => None,
        };
        self.end_turn()?;
        let waiting = blocked.or(self.upgrade_clients(desired)?);
        // Without an API server, the remaining programs would only fail.
        let version = match self.node.running.kubelet {
            Some(version) if self.node.reaches_api => version,
            _ => return Ok(waiting.or_else(|| Some("no API server is ready".into()))),
        };
        // A worker that was promoted during an upgrade has only the kubelet of the older version.
        let missing = self.node.missing(version);
        for &program in if self.node.is_manager { &Program::ALL[1..] } else { &[Program::Kubelet] } {
            if !missing.contains(&program) && !self.require(Step::CheckUnit(program, version))? {
                self.require(Step::Restart(program, version))?;
            }
        }
        Ok(waiting)
    }

    /// Moves kubelet, the controller manager and the scheduler to the desired version. Returns the reason if they must
    /// wait for an API server to be upgraded first.
    fn upgrade_clients(&self, desired: Version) -> Rule<Option<String>> {
        if self.former == Some(desired) {
            return Ok(None);
        }
        let Some(view) = self.view_for_upgrade(desired) else {
            return Ok(None);
        };
        if let Err(reason) = rollout::check_api_servers(desired, &view.api_servers) {
            return Ok(Some(reason));
        }
        // Check this node's API server separately. If it has never been ready, kv does not list it, but it still needs
        // its files.
        if self.node.running.api_server.is_some_and(|version| version != desired) {
            return Ok(Some(format!("its API server has yet to go to {desired}")));
        }
        self.save(|running| running.kubelet = Some(desired))?;
        if let Some(former) = self.former {
            self.require(Step::DeletePrograms(former))?;
        }
        Ok(None)
    }

    /// Returns the view of kv, or `None` if kv could not be read or this node lacks a program in the desired version.
    fn view_for_upgrade(&self, desired: Version) -> Option<&View> {
        if self.node.missing(desired).is_empty() { self.view() } else { None }
    }

    fn run_api_server(&self, desired: Version) -> Rule<Server> {
        let running = self.node.running.api_server;
        if running.is_none() && self.view().is_some_and(|view| !view.managers.contains(&self.address)) {
            return Ok(Server::Blocked(format!("kv has no voting member at {} yet", self.address)));
        }
        let Some(version) = self.view_for_upgrade(desired).map(|_| desired).or(running) else {
            return Ok(Server::Settled);
        };
        if self.require(Step::CheckUnit(Program::ApiServer, version))? {
            self.await_api_server(version)
        } else {
            self.restart_api_server(version)
        }
    }

    fn await_api_server(&self, version: Version) -> Rule<Server> {
        let is_reported =
            self.view().is_none_or(|view| view.api_servers.get(&self.address) == Some(&version));
        if is_reported && self.node.starting_for.is_none() {
            return Ok(Server::Settled);
        }
        if self.require(Step::Probe(self.address))? {
            self.require(Step::FinishStart)?;
            // End the turn before reporting, since the report wakes the managers that wait for the turn.
            self.end_turn()?;
            if !is_reported {
                self.require(Step::ReportReady(version))?;
            }
            return Ok(Server::Settled);
        }
        if self.node.starting_for.is_none_or(|time| time > START_LIMIT) {
            return Ok(Server::Blocked(NOT_READY.into()));
        }
        if self.has_turn() {
            self.attempt(Step::KeepTurn)?;
        }
        Ok(Server::Starting(NOT_READY))
    }

    fn restart_api_server(&self, version: Version) -> Rule<Server> {
        // The restart of a server that is not ready costs nothing, and may be what repairs it.
        let is_serving = self.require(Step::Probe(self.address))?;
        if is_serving {
            let Some(view) = self.view() else { return Ok(Server::Settled) };
            for &other in view.api_servers.keys().filter(|other| **other != self.address) {
                if !self.require(Step::Probe(other))? {
                    return Ok(Server::Blocked(format!(
                        "its API server restarts when the one at {other} is ready"
                    )));
                }
            }
        }
        if self.view().is_some_and(|view| view.managers != [self.address]) {
            let step = if self.has_turn() { Step::KeepTurn } else { Step::TakeTurn };
            // A server that is not ready restarts even if the request for a turn fails. A full kv grants no turn, and
            // only an API server can delete the data that fills it.
            let is_granted = if is_serving { Some(self.require(step)?) } else { self.attempt(step)? };
            match is_granted {
                Some(false) if is_serving => {
                    return Ok(Server::Blocked("its API server restarts after another one".into()));
                }
                Some(false) => return Ok(Server::Starting("its API server starts after another one")),
                // Only probes that were made during the turn count.
                Some(true) if !self.has_turn() => return Err(Next::End(Outcome::Again)),
                Some(true) | None => {}
            }
        }
        self.save(|running| running.api_server = Some(version))?;
        self.require(Step::Restart(Program::ApiServer, version))?;
        Ok(Server::Starting(NOT_READY))
    }

    fn has_turn(&self) -> bool {
        self.view().is_some_and(|view| view.has_turn)
    }

    fn end_turn(&self) -> Rule {
        if self.has_turn() {
            self.attempt(Step::EndTurn)?;
        }
        Ok(())
    }
}

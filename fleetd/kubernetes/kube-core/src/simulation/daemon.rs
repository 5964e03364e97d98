//! Simulates kubed by applying the effects of each step and checking the step's preconditions.

use std::time::Duration;

use super::world::{Unit, World, address};
use crate::Version;
use crate::layout::Program;
use crate::pass::{Next, Outcome, Pass, Step, TURN_TTL};
use crate::state::{Observation, View};

impl World {
    /// Advances the node `at` by one action: it begins a pass, performs one step of its pass, or ends the pass.
    pub(super) fn step(&mut self, at: usize) {
        if self.nodes[at].is_off {
            return;
        }
        let Some(mut pass) = self.nodes[at].pass.take() else { return self.begin(at) };
        match pass.next() {
            Next::Step(step) => {
                let fails = count_down(&mut self.nodes[at].fail_after) || !self.is_possible(at, &step, &pass);
                self.log.push(format!("{at}: {step:?}{}", if fails { " fails" } else { "" }));
                let result = if fails { Err("failed".into()) } else { Ok(self.perform(at, &step, &pass)) };
                pass.record(step, result);
                self.nodes[at].pass = Some(pass);
                if count_down(&mut self.nodes[at].crash_after) {
                    self.log.push(format!("{at} crashes"));
                    self.nodes[at].end_daemon();
                }
            }
            Next::End(Outcome::Exit(_)) => self.nodes[at].end_daemon(),
            Next::End(outcome) => {
                self.log.push(format!("{at}: {outcome:?}"));
                self.nodes[at].outcome = Some(outcome);
            }
        }
    }

    fn begin(&mut self, at: usize) {
        let node = &self.nodes[at];
        let observation = Observation {
            reaches_api: node.state.has_tasks && (0..self.nodes.len()).any(|other| self.is_ready(other)),
            starting_for: node.starting_since.map(|since| Duration::from_secs(self.now - since)),
            ..node.state.clone()
        };
        let mut view = View { has_turn: node.state.is_manager && self.has_turn(at), ..self.kv.clone() };
        view.api_servers.retain(|manager, _| self.kv.managers.contains(manager));
        view.data.retain(|manager, _| self.kv.managers.contains(manager));
        let view = if self.is_kv_up { Ok(view) } else { Err("kv does not answer".into()) };
        self.nodes[at].pass = Some(Pass::new(address(at), observation, view));
        self.nodes[at].is_accountable = self.is_ready(at);
    }

    fn has_turn(&self, at: usize) -> bool {
        self.turn.is_some_and(|(holder, _)| holder == at)
    }

    fn is_possible(&self, at: usize, step: &Step, pass: &Pass) -> bool {
        let state = &self.nodes[at].state;
        let is_authorized = self.is_kv_up && state.is_manager;
        let can_write = is_authorized && !self.is_kv_full;
        let serves = |peer: &&Observation| self.is_kv_up && peer.is_manager && peer.has_tasks;
        let mut peers = self.nodes.iter().map(|node| &node.state).filter(serves);
        match step {
            Step::Bind | Step::KeepTurn | Step::EndTurn => is_authorized,
            Step::ReportData(_) | Step::ReportReady(_) | Step::TakeTurn => can_write,
            Step::PublishSettings => can_write && pass.view().unwrap().written == self.kv.written,
            Step::FetchSecrets => is_authorized && peers.any(|peer| peer.has_secrets),
            Step::RequestCertificates => peers.any(|peer| peer.has_secrets),
            Step::FetchPrograms(version, _) => peers.any(|peer| peer.missing(*version).is_empty()),
            _ => true,
        }
    }

    fn perform(&mut self, at: usize, step: &Step, pass: &Pass) -> bool {
        let has_turn = self.has_turn(at);
        let node = &mut self.nodes[at];
        match step {
            Step::Stop(programs) => {
                node.units.retain(|program, _| !programs.contains(program));
                self.disturb(format!("{at} has no API server"));
            }
            Step::EraseSecrets => node.state.has_secrets = false,
            Step::SaveHistory(history) => node.state.history = history.clone(),
            Step::SaveRunning(running) => {
                assert!(running.kubelet >= node.state.running.kubelet, "the kubelet of {at} goes back");
                let former = std::mem::replace(&mut node.state.running, running.clone());
                if former.kubelet != running.kubelet {
                    self.check_skew(at, running.kubelet, pass);
                }
            }
            Step::ReportData(time) => self.kv.data.extend([(address(at), *time)]),
            Step::AdoptSettings => node.state.cluster.clone_from(&pass.view().unwrap().cluster),
            Step::PublishSettings => self.publish(pass.node().cluster.clone()),
            Step::FetchSecrets => node.state.has_secrets = true,
            Step::SignCertificates => {
                assert!(node.state.has_secrets, "{at} signs without secrets");
                node.state.has_certificates = true;
            }
            Step::Bind => node.state.is_bound = true,
            Step::CheckCertificates => return node.state.has_certificates,
            Step::RequestCertificates => {
                node.state.has_certificates = true;
                node.state.is_bound = true;
            }
            Step::StartTasks => node.state.has_tasks = true,
            Step::CheckUnit(program, version) => {
                assert!(node.state.programs.contains(&(*version, *program)), "{at} lacks the file");
                let unit = node.units.get(program);
                return unit.is_some_and(|unit| unit.version == *version && unit.serial == serial(pass));
            }
            Step::Probe(server) => return self.is_ready(server.to_bits() as usize),
            Step::TakeTurn if self.turn.is_some() => return false,
            Step::KeepTurn | Step::EndTurn if !has_turn => return false,
            Step::TakeTurn | Step::KeepTurn => self.turn = Some((at, self.now + TURN_TTL.as_secs())),
            Step::EndTurn => self.turn = None,
            Step::Restart(program, version) => self.restart(at, *program, *version, pass),
            Step::FinishStart => node.starting_since = None,
            Step::ReportReady(version) => self.kv.api_servers.extend([(address(at), *version)]),
            Step::FetchPrograms(version, programs) => {
                node.state.programs.extend(programs.iter().map(|program| (*version, *program)));
            }
            Step::DeletePrograms(version) => node.state.programs.retain(|(other, _)| other != version),
        }
        true
    }

    fn restart(&mut self, at: usize, program: Program, version: Version, pass: &Pass) {
        assert!(self.nodes[at].state.has_certificates, "{at} starts a program without certificates");
        let former = self.nodes[at].units.get(&program).map(|unit| unit.version);
        assert!(former <= Some(version), "{program:?} of {at} goes back");
        let is_listed =
            |other: &usize| pass.view().is_some_and(|it| it.api_servers.contains_key(&address(*other)));
        let others: Vec<usize> =
            (0..self.nodes.len()).filter(|other| *other != at).filter(is_listed).collect();
        if program == Program::ApiServer {
            if self.nodes[at].is_accountable {
                let is_spare = others.is_empty() || others.iter().any(|other| self.is_ready(*other));
                assert!(is_spare, "{at} restarts the last API server that is ready");
            } else if self.is_ready(at) && !self.has_turn(at) {
                self.disturb(format!("the API server of {at} got ready unnoticed"));
            }
            self.nodes[at].starting_since = Some(self.now);
        }
        let node = &mut self.nodes[at];
        let ready_at = self.now + node.start_seconds;
        node.units.insert(program, Unit { version, serial: serial(pass), restores: self.restores, ready_at });
    }

    /// Checks the version skew at the moment when a node's kubelet, controllers and scheduler change to `version`.
    fn check_skew(&self, at: usize, version: Option<Version>, pass: &Pass) {
        let listed = pass.view().expect("no version changes without kv").api_servers.keys();
        for other in listed.map(|server| server.to_bits() as usize).chain([at]) {
            let server = self.nodes[other].units.get(&Program::ApiServer);
            assert!(
                server.is_none_or(|it| Some(it.version) >= version),
                "{at} overtakes the API server of {other}"
            );
        }
    }
}

fn serial(pass: &Pass) -> u64 {
    pass.node().cluster.as_ref().unwrap().settings.serial
}

/// Decrements the counter, and returns whether it has just run out.
fn count_down(counter: &mut Option<u32>) -> bool {
    let is_due = *counter == Some(0);
    *counter = counter.and_then(|steps| steps.checked_sub(1));
    is_due
}

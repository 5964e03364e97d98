//! One pass of kubed: the steps that bring a node in line with the cluster's settings.
//!
//! The next step follows from an observation of the node, a view of kv and the results of the steps so far. No step
//! occurs twice, so every pass ends. A pass may be interrupted anywhere. If kv is unreachable, a pass starts the
//! programs that ran before and changes no version. The tests are in `simulation`.

mod programs;
mod step;

use std::net::Ipv4Addr;

pub use programs::{START_LIMIT, TURN_TTL};
pub use step::{Next, Outcome, Step};

use crate::Version;
use crate::layout::Program;
use crate::state::{History, Observation, Running, View};

const CONTROL_PLANE: &[Program] = &[Program::ApiServer, Program::ControllerManager, Program::Scheduler];

/// The result of a rule: `Ok` if the rule is satisfied, and otherwise the step or outcome that must come first.
type Rule<T = ()> = Result<T, Next>;

/// A pass in progress.
#[derive(Debug)]
pub struct Pass {
    address: Ipv4Addr,
    node: Observation,
    view: Result<View, String>,
    /// The version of the kubelet when the pass began.
    former: Option<Version>,
    results: Vec<(Step, Result<bool, String>)>,
}

impl Pass {
    /// Starts a pass for the node at `address`. `view` is an error if kv could not be read.
    #[must_use]
    pub fn new(address: Ipv4Addr, node: Observation, view: Result<View, String>) -> Self {
        Self { address, former: node.running.kubelet, node, view, results: Vec::new() }
    }

    /// The observation, with the effects of the steps so far.
    #[must_use]
    pub fn node(&self) -> &Observation {
        &self.node
    }

    /// Returns the view of kv, or `None` if kv could not be read.
    #[must_use]
    pub fn view(&self) -> Option<&View> {
        self.view.as_ref().ok()
    }

    /// Returns the next step, or the outcome if the pass is over.
    #[must_use]
    pub fn next(&self) -> Next {
        self.decide().map_or_else(|next| next, Next::End)
    }

    /// Records the result of a step.
    pub fn record(&mut self, step: Step, result: Result<bool, String>) {
        match &step {
            _ if result.is_err() => {}
            Step::SaveRunning(running) => self.node.running = running.clone(),
            Step::AdoptSettings => self.node.cluster = self.view().and_then(|view| view.cluster.clone()),
            Step::EraseSecrets => self.node.has_secrets = false,
            Step::FetchSecrets => self.node.has_secrets = true,
            Step::SignCertificates | Step::RequestCertificates => self.node.has_certificates = true,
            Step::FinishStart => self.node.reaches_api = true,
            _ => {}
        }
        self.results.push((step, result));
    }

    fn decide(&self) -> Rule<Outcome> {
        self.follow_demotion()?;
        self.follow_history()?;
        self.follow_managers()?;
        let desired = self.agree_on_settings()?;
        let can_run = self.node.has_certificates && (self.node.has_secrets || !self.node.is_manager);
        let renewal_error = match self.renew_certificates() {
            // The node keeps running with what it has.
            Err(Next::End(Outcome::Failed(error))) if can_run => Some(error),
            renewed => renewed.map(|()| None)?,
        };
        if !self.node.has_tasks {
            self.require(Step::StartTasks)?;
        }
        let waiting = self.run_programs(desired)?;
        let missing = self.node.missing(desired);
        if !missing.is_empty() {
            self.require(Step::FetchPrograms(desired, missing))?;
            return Ok(Outcome::Waiting(format!("it has copied Kubernetes {desired}")));
        }
        let error = self.view.as_ref().err().cloned().or(renewal_error);
        Ok(error.map(Outcome::Failed).or(waiting.map(Outcome::Waiting)).unwrap_or(Outcome::Settled))
    }

    /// Removes the control plane from a demoted manager. The secrets are erased last. If the removal is interrupted, a
    /// later pass finds the secrets and repeats the removal.
    fn follow_demotion(&self) -> Rule {
        if !self.node.is_manager && self.node.has_secrets {
            self.require(Step::Stop(CONTROL_PLANE))?;
            self.save(|running| running.api_server = None)?;
            self.require(Step::EraseSecrets)?;
        }
        Ok(())
    }

    /// Stops the programs if their caches are stale, which happens when kv is restored or the clock is set back. The
    /// saved [`History`] is reset only after the programs have stopped. If this pass is interrupted, a later pass
    /// therefore still detects the stale caches.
    fn follow_history(&self) -> Rule {
        let earlier = &self.node.history;
        let data = if self.node.is_manager {
            self.node.data_time.map(|time| [(self.address, time)].into())
        } else {
            self.view().map(|view| view.data.clone()).filter(|data| !data.is_empty())
        };
        let history = History {
            position: self.view().map(|view| view.position).or(earlier.position),
            data: data.unwrap_or_else(|| earlier.data.clone()),
        };
        let clock = self.node.is_clock_set_back.then_some("the clock was set back");
        if let Some(reason) = clock.or(history.loss_since(earlier)) {
            self.require(Step::Stop(&Program::ALL))?;
            self.require(Step::SaveHistory(History::default()))?;
            return Err(Next::End(Outcome::Exit(reason)));
        }
        if history != *earlier {
            self.require(Step::SaveHistory(history))?;
        }
        Ok(())
    }

    fn follow_managers(&self) -> Rule {
        let Some(view) = self.view() else { return Ok(()) };
        self.save(|running| running.managers.clone_from(&view.managers))?;
        let votes = self.node.is_manager && view.managers.contains(&self.address);
        let unreported = self.node.data_time.filter(|time| view.data.get(&self.address) != Some(time));
        if let Some(time) = unreported
            && votes
        {
            self.attempt(Step::ReportData(time))?;
        }
        Ok(())
    }

    /// Synchronises the node's settings with the settings in kv, and returns the Kubernetes version that they specify.
    /// The newer settings win. If a restore has left older settings in kv, a manager therefore publishes its own
    /// settings again.
    fn agree_on_settings(&self) -> Rule<Version> {
        let own = self.node.cluster.as_ref();
        let stored = self.view().and_then(|view| view.cluster.as_ref());
        if own.zip(stored).is_some_and(|(own, stored)| own.identity() != stored.identity()) {
            return fail(
                "kv has another Kubernetes than this machine: run `kubed remove`, then `kubed join`",
            );
        }
        let is_ahead = own.map(|it| it.settings.serial) > stored.map(|it| it.settings.serial);
        if !is_ahead && own != stored {
            self.require(Step::AdoptSettings)?;
        }
        if is_ahead && self.node.is_manager && self.view.is_ok() {
            self.require(Step::PublishSettings)?;
        }
        match (own, &self.view) {
            (Some(own), _) => Ok(own.settings.version),
            (None, Err(error)) => fail(error),
            (None, Ok(_)) => fail("this cluster has no Kubernetes: no manager has run `kubed install`"),
        }
    }

    fn renew_certificates(&self) -> Rule {
        let must_bind = !self.node.is_bound && self.view.is_ok();
        if self.node.is_manager {
            if !self.node.has_secrets {
                self.require(Step::FetchSecrets)?;
            }
            self.require(Step::SignCertificates)?;
            if must_bind {
                self.require(Step::Bind)?;
            }
        } else if must_bind || !self.require(Step::CheckCertificates)? {
            self.require(Step::RequestCertificates)?;
        }
        Ok(())
    }

    fn save(&self, change: impl FnOnce(&mut Running)) -> Rule {
        let mut running = self.node.running.clone();
        change(&mut running);
        if running != self.node.running {
            self.require(Step::SaveRunning(running))?;
        }
        Ok(())
    }

    /// Returns the result of a step, or requests the step if it has not run yet. A failure of the step ends the pass.
    fn require(&self, step: Step) -> Rule<bool> {
        match self.results.iter().find(|(done, _)| *done == step) {
            None => Err(Next::Step(step)),
            Some((_, Ok(answer))) => Ok(*answer),
            Some((_, Err(error))) => fail(error),
        }
    }

    /// Returns the result of a step, or requests the step if it has not run yet. A failure yields `None`, and the pass
    /// continues.
    fn attempt(&self, step: Step) -> Rule<Option<bool>> {
        match self.require(step) {
            Err(Next::End(_)) => Ok(None),
            result => result.map(Some),
        }
    }
}

fn fail<T>(error: &str) -> Rule<T> {
    Err(Next::End(Outcome::Failed(error.to_owned())))
}

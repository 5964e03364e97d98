//! Runs one round of an autoscaler. A round measures the load, decides on a step, and commits the step together with
//! its record.

use std::time::{Duration, UNIX_EPOCH};

use autoscale_core::{Scaler, Settings};
use fleet_api::autoscale::{Autoscaler, Kind, Step};
use fleet_registry::{Registry, Snapshot};
use kv_client::pb::Compare;
use kv_client::{Txn, op};
use metrics_api::Probe;
use swarm_control::Control;

use crate::measure::{Instance, Machines, measure};
use crate::records::{Record, key, replace};
use crate::template::Template;

const KEPT_STEPS: usize = 20;

/// An autoscaler in the leader's memory.
pub(crate) struct Job {
    /// The template's name or the service's id.
    pub(crate) id: String,
    pub(crate) kind: Kind,
    pub(crate) settings: Settings,
    /// The scaler, or the reason why the settings are invalid. Stored settings can be invalid if another release wrote
    /// them.
    pub(crate) scaler: Result<Scaler, String>,
    pub(crate) due: Duration,
    pub(crate) usage: String,
}

/// The state shared by the autoscalers that are due at the same time.
pub(crate) struct Round<'a, M> {
    pub(crate) registry: &'a Registry,
    pub(crate) control: Option<&'a Control>,
    pub(crate) machines: &'a M,
    pub(crate) snapshot: Snapshot,
    /// A transaction condition that holds while this machine leads.
    pub(crate) fence: Compare,
    pub(crate) now: Duration,
}

impl<M: Machines> Round<'_, M> {
    /// Runs one round of a job. If another writer has changed the record in the meantime, the transaction is dropped,
    /// and the next round starts from the changed record.
    pub(crate) async fn run(&self, job: &mut Job, old: Record) {
        let mut new = Autoscaler { kind: job.kind, policy: job.settings.clone(), ..old.autoscaler.clone() };
        let txn = match job.kind {
            Kind::Template => Some(self.scale_template(job, &mut new).await),
            Kind::Service => self.scale_service(job, &mut new).await,
        };
        let Some(txn) = txn else { return };
        if new == old.autoscaler {
            return;
        }
        if self.commit(&job.id, replace(txn, &key(self.registry, &job.id), old.revision, &new)).await
            && new.steps != old.autoscaler.steps
            && let Some(step) = new.steps.last()
        {
            tracing::info!(
                name = new.name,
                from = step.from,
                to = step.to,
                reason = step.reason,
                "autoscaled"
            );
        }
    }

    /// Deletes the record of a service that is gone, or has lost its labels.
    pub(crate) async fn forget(&self, id: &str) {
        self.commit(id, Txn::new().then([op::delete(key(self.registry, id))])).await;
    }

    async fn commit(&self, id: &str, txn: Txn) -> bool {
        let response = self.registry.client().txn(txn.when([self.fence.clone()])).await;
        response
            .inspect_err(|error| tracing::warn!(id, %error, "autoscaler could not write"))
            .is_ok_and(|it| it.succeeded)
    }

    async fn scale_template(&self, job: &mut Job, record: &mut Autoscaler) -> Txn {
        match Template::find(&self.snapshot, &job.id) {
            Ok(template) => {
                let instances = template.instances();
                record.instances = instances.len() as u32;
                self.decide(job, record, instances).await;
                template.rescale(self.registry.keys(), record.instances)
            }
            Err(error) => {
                record.problem = error.to_string();
                job.pause("");
                Txn::new()
            }
        }
    }

    /// Returns the transaction that scales a service, or `None` if the service has changed meanwhile.
    async fn scale_service(&self, job: &mut Job, record: &mut Autoscaler) -> Option<Txn> {
        let replicas = self.control?.replicas(&job.id)?;
        record.instances = u32::try_from(replicas.count).ok()?;
        record.name = replicas.name;
        if replicas.updating {
            job.pause("paused during the update");
            return Some(Txn::new());
        }
        let tasks = replicas.tasks.into_iter();
        let instances =
            tasks.map(|task| Instance { id: task.id, name: task.name, machine: task.machine }).collect();
        self.decide(job, record, instances).await;
        let from = replicas.count;
        let to = record.instances.into();
        if from == to { Some(Txn::new()) } else { self.control?.rescale(&job.id, &job.settings, from, to) }
    }

    async fn decide(&self, job: &mut Job, record: &mut Autoscaler, instances: Vec<Instance>) {
        let scaler = match &mut job.scaler {
            Ok(scaler) => scaler,
            Err(error) => return record.problem.clone_from(error),
        };
        let probe = Probe { workload: job.id.clone(), metric: scaler.policy().metric.clone() };
        let readings = measure(self.machines, &self.snapshot, &probe, instances).await;
        if !record.problem.is_empty() {
            scaler.keep_reporting();
        }
        let decision = scaler.decide(self.now, record.instances, readings);
        job.usage = decision.usage;
        record.problem = decision.problem.unwrap_or_default();
        if let Some((to, reason)) = decision.step {
            let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            record.steps.push(Step { time, from: record.instances, to, reason });
            record.steps.drain(..record.steps.len().saturating_sub(KEPT_STEPS));
            record.instances = to;
        }
    }
}

impl Job {
    /// Skips a round and resets the scaler, so that time without measurements does not count towards the delay before
    /// scaling down.
    pub(crate) fn pause(&mut self, usage: &str) {
        usage.clone_into(&mut self.usage);
        if let Ok(scaler) = &mut self.scaler {
            *scaler = Scaler::new(scaler.policy().clone());
        }
    }
}

//! Lets the autoscaler list the services that have autoscaling labels and change their number of replicas.

use std::collections::BTreeMap;

use autoscale_core::{LABEL, Policy, Settings, settings_of_labels};
use kv_client::Txn;
use swarm_api::{ApiError, Replicated, ServiceSpec, TaskState, UpdateState};
use swarm_core::{Change, Mode, ServiceRecord, State, render};

use crate::{Control, Result, now};

/// The replicas of a service at one moment.
pub struct Replicas {
    /// The service's name.
    pub name: String,
    /// The number of replicas that the service's spec requests.
    pub count: u64,
    /// A rolling update or rollback is under way.
    pub updating: bool,
    /// The tasks that are meant to run, now or after a restart delay.
    pub tasks: Vec<Replica>,
}

/// One task of a replicated service.
pub struct Replica {
    /// The task's id.
    pub id: String,
    /// The replica's name, such as `web.2`.
    pub name: String,
    /// The machine that runs the task, or `None` if the task is not running.
    pub machine: Option<String>,
}

impl Control {
    /// The autoscaling settings by service id, as last seen; `None` until the state is loaded.
    pub fn autoscaled(&self) -> Option<BTreeMap<String, Settings>> {
        let mirror = self.mirror.borrow();
        let all =
            mirror.state.services.iter().map(|(id, service)| (id, settings_of_labels(&service.spec.labels)));
        let labelled = all.filter(|(_, settings)| !settings.is_empty());
        (mirror.revision > 0).then(|| labelled.map(|(id, settings)| (id.clone(), settings)).collect())
    }

    /// Returns a service's replicas as last seen, or `None` unless the service exists and is replicated.
    pub fn replicas(&self, id: &str) -> Option<Replicas> {
        let state = &self.mirror.borrow().state;
        let service = state.services.get(id)?;
        let Mode::Replicated(count) = service.mode() else { return None };
        let tasks =
            state.tasks.values().filter(|task| task.service_id == id && task.desired <= TaskState::Running);
        let tasks = tasks.map(|task| Replica {
            id: task.id.clone(),
            name: format!("{}.{}", task.service_name, task.slot),
            machine: if state.status(task).state == TaskState::Running { task.machine.clone() } else { None },
        });
        let update = render::update_status(state, service).map(|status| status.state);
        let updating = matches!(update, Some(UpdateState::Updating | UpdateState::RollbackStarted));
        Some(Replicas { name: service.spec.name.clone(), count, updating, tasks: tasks.collect() })
    }

    /// Returns the transaction that sets a service's replica count to `to`. Returns `None` if the count is no longer
    /// `from`, or if the service's autoscaling settings differ from `settings`. The change creates no new generation,
    /// so `docker service rollback` still undoes the user's last change.
    pub fn rescale(&self, id: &str, settings: &Settings, from: u64, to: u64) -> Option<Txn> {
        let change = |state: &State| {
            let old = state.services.get(id).filter(|service| service.mode() == Mode::Replicated(from))?;
            let mut new = Box::new(ServiceRecord { updated_at: now(), ..(**old).clone() });
            new.spec.mode.replicated = Some(Replicated { replicas: Some(to) });
            (settings_of_labels(&old.spec.labels) == *settings)
                .then(|| Change::Service(id.to_owned(), Some(new)))
        };
        self.prepare(&mut |state| Ok(change(state).into_iter().collect()), "").ok()?
    }
}

/// Refuses autoscaling labels that would have no effect.
pub(crate) fn check_labels(spec: &ServiceSpec) -> Result<()> {
    let settings = settings_of_labels(&spec.labels);
    let mode = &spec.mode;
    if settings.is_empty() {
        return Ok(());
    }
    if mode.global.is_some() || mode.global_job.is_some() || mode.replicated_job.is_some() {
        return Err(ApiError::invalid(format!(
            "labels {LABEL}.*: only replicated services can be autoscaled"
        )));
    }
    Policy::parse(&settings)
        .map(drop)
        .map_err(|error| ApiError::invalid(format!("labels {LABEL}.*: {error}")))
}

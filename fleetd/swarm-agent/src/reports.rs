//! Sends the states of tasks to the store in batches, and keeps the latest of each through an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::TaskStatus;
use swarm_store::MachineStore;
use tokio::sync::watch;

/// States that a task passes through faster than this are never written.
const BATCH: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct Reports {
    pending: watch::Sender<BTreeMap<String, TaskStatus>>,
    /// The tasks that have ended or are being stopped as unhealthy, whether or not the store knows it.
    pub(crate) ended: watch::Sender<BTreeSet<String>>,
}

impl Reports {
    pub(crate) fn add(&self, task: &str, status: TaskStatus) {
        let is_over = status.state.is_terminal() || !status.err.is_empty();
        self.ended.send_if_modified(|ended| is_over && ended.insert(task.to_owned()));
        self.pending.send_modify(|pending| drop(pending.insert(task.to_owned(), status)));
    }

    /// For a task that the cluster has deleted.
    pub(crate) fn forget(&self, task: &str) {
        self.pending.send_if_modified(|pending| pending.remove(task).is_some());
        self.ended.send_if_modified(|ended| ended.remove(task));
    }

    /// Never returns.
    pub(crate) async fn send_to(&self, store: &MachineStore) {
        let mut pending = self.pending.subscribe();
        while pending.wait_for(|pending| !pending.is_empty()).await.is_ok() {
            tokio::time::sleep(BATCH).await;
            let sent = crate::retry(|| async {
                let batch = self.pending.borrow().clone();
                store.report(&Vec::from_iter(batch.clone())).await.map(|()| batch)
            });
            let sent = sent.await;
            self.pending.send_modify(|pending| pending.retain(|task, status| sent.get(task) != Some(status)));
        }
    }
}

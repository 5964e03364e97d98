//! Sends the states of tasks to the store in batches. Each task's latest state is kept, so that it can be sent again
//! after an outage or a restore of the store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::TaskStatus;
use swarm_store::MachineStore;
use tokio::sync::watch;

/// The time over which reports are batched. A state that lasts less than this is never written.
const BATCH: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct Reports {
    pending: watch::Sender<BTreeMap<String, TaskStatus>>,
    /// The latest status of each task, which the store should have.
    latest: watch::Sender<BTreeMap<String, TaskStatus>>,
    /// The tasks that have ended or are being stopped as unhealthy, whether or not the store knows it.
    pub(crate) ended: watch::Sender<BTreeSet<String>>,
}

impl Reports {
    pub(crate) fn add(&self, task: &str, status: TaskStatus) {
        let is_over = status.state.is_terminal() || !status.err.is_empty();
        self.ended.send_if_modified(|ended| is_over && ended.insert(task.to_owned()));
        self.latest.send_modify(|latest| drop(latest.insert(task.to_owned(), status.clone())));
        self.pending.send_modify(|pending| drop(pending.insert(task.to_owned(), status)));
    }

    /// Drops the status of a task that the cluster has deleted.
    pub(crate) fn forget(&self, task: &str) {
        self.pending.send_if_modified(|pending| pending.remove(task).is_some());
        self.latest.send_if_modified(|latest| latest.remove(task).is_some());
        self.ended.send_if_modified(|ended| ended.remove(task));
    }

    /// Sends changed statuses to the store. Never returns.
    pub(crate) async fn send_to(&self, store: &MachineStore) {
        tokio::join!(self.send_pending(store), self.resend_lost(store));
    }

    /// Resends the reports that the store has lost in a restore. Resending is harmless for tasks that the leader no
    /// longer knows, because the leader deletes their reports.
    async fn resend_lost(&self, store: &MachineStore) {
        let mut resumed = store.resumed();
        let mut earlier = crate::retry(|| store.reports()).await;
        self.latest.send_modify(|latest| {
            earlier.append(latest);
            *latest = earlier;
        });
        while resumed.changed().await.is_ok() {
            let stored = crate::retry(|| store.reports()).await;
            self.pending.send_modify(|pending| {
                let latest = self.latest.borrow();
                let lost = latest.iter().filter(|(task, status)| stored.get(*task) != Some(*status));
                pending.extend(lost.map(|(task, status)| (task.clone(), status.clone())));
            });
        }
    }

    async fn send_pending(&self, store: &MachineStore) {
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

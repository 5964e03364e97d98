//! Collects one reading per instance from the machines that run them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fleet_registry::Snapshot;
use futures_util::future::join_all;
use metrics_api::{Probe, Reading};

const TIMEOUT: Duration = Duration::from_secs(5);

/// How the leader reaches the machines, itself included.
pub trait Machines: Sync {
    /// The readings of one machine, or a sentence that says why there are none.
    fn readings(
        &self,
        snapshot: &Snapshot,
        machine: &str,
        probe: &Probe,
    ) -> impl Future<Output = Result<Vec<Reading>, String>> + Send;
}

/// A unit or a task.
pub(crate) struct Instance {
    /// The instance's id in its machine's readings.
    pub(crate) id: String,
    /// The instance's name in messages.
    pub(crate) name: String,
    /// The instance's machine, or `None` if it is not running.
    pub(crate) machine: Option<String>,
}

/// Collects the readings. An instance that cannot be measured gets a reading that holds only the reason.
pub(crate) async fn measure(
    machines: &impl Machines,
    snapshot: &Snapshot,
    probe: &Probe,
    instances: Vec<Instance>,
) -> Vec<Reading> {
    let ids: BTreeSet<String> = instances.iter().filter_map(|instance| instance.machine.clone()).collect();
    let requests = ids.into_iter().map(|id| async move {
        let response = tokio::time::timeout(TIMEOUT, machines.readings(snapshot, &id, probe)).await;
        (id, response.unwrap_or_else(|_| Err("its machine does not answer".to_owned())))
    });
    let responses: BTreeMap<_, _> = join_all(requests).await.into_iter().collect();
    let find = |instance: &Instance| -> Result<Reading, String> {
        let machine = instance.machine.as_ref().ok_or("it is not running")?;
        let readings = responses[machine].as_ref()?;
        Ok(readings
            .iter()
            .find(|it| it.instance == instance.id)
            .ok_or("its machine finds no cgroup of it")?
            .clone())
    };
    let reading = |instance: Instance| match find(&instance) {
        Ok(reading) => Reading { instance: instance.name, ..reading },
        Err(error) => Reading { instance: instance.name, error: Some(error), ..Reading::default() },
    };
    instances.into_iter().map(reading).collect()
}

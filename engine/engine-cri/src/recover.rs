//! Takes over the pods of the previous engine process. Anything with a live shim keeps running. After a reboot there
//! are no shims, so all sandboxes are reported as not ready and all containers as exited, until kubelet removes them.

use std::sync::Arc;

use engine_runtime::{Adopted, Container as Program, Exit};

use crate::proto::{ContainerState, Ending, Entry};
use crate::state::{Container, Sandbox};
use crate::{Cri, containers, launch, network, now, translate};

pub(crate) async fn recover(cri: &Arc<Cri>) {
    let mut records = cri.read_records();
    // Sandboxes first.
    records.sort_by_key(|(_, record)| record.sandbox.is_none());
    for (id, mut record) in records {
        if let Some(config) = record.sandbox.take() {
            recover_sandbox(cri, Sandbox::new(id, config, record.created_at), record.addresses).await;
        } else {
            recover_container(cri, id, record).await;
        }
    }
    if !cri.sandboxes().is_empty()
        && let Err(status) = network::check(cri).await
    {
        tracing::warn!(error = status.message, "the pod network is not ready");
    }
}

async fn recover_sandbox(cri: &Arc<Cri>, sandbox: Sandbox, addresses: Vec<String>) {
    let program = adopt(cri, &sandbox.id).await.ok();
    {
        let mut live = sandbox.live();
        live.is_listed = true;
        live.program = program;
        live.addresses = addresses;
    }
    cri.index().sandboxes.insert(sandbox.id.clone(), Arc::new(sandbox));
}

async fn recover_container(cri: &Arc<Cri>, id: String, record: Entry) {
    let container = Arc::new(Container::new(id, record.container.unwrap_or_default(), record.created_at));
    let of_shim = || cri.daemon.runtime().started(&container.id).map(|started| started.started_at);
    let started_at = Some(record.started_at).filter(|time| *time != 0).or_else(of_shim);
    let found = adopt(cri, &container.id).await;
    {
        let mut live = container.live();
        live.started_at = started_at.unwrap_or(0);
        live.ending = record.ending;
        if let Some(resources) = record.resources {
            live.resources = resources;
        }
    }
    cri.index().containers.insert(container.id.clone(), container.clone());
    containers::note_images(cri, &container);
    let sandbox = cri.sandbox(&container.sandbox_id).ok();
    let can_start = sandbox.as_ref().is_some_and(|sandbox| sandbox.program().is_some());
    match (found, container.state()) {
        (Ok(program), _) => {
            containers::watch(cri, &container, program, started_at.unwrap_or_else(now));
        }
        (Err(_), ContainerState::ContainerCreated) if can_start => launch::clean_up(cri, &container).await,
        (Err(exit), _) => {
            let ending = exit.as_ref().map_or_else(rebooted, translate::ending);
            containers::finish(cri, &container, ending).await;
        }
    }
    if sandbox.is_none() {
        tracing::warn!(id = container.id, "removing a pod's record that a power cut has damaged");
        if let Err(status) = containers::destroy(cri, &container).await {
            tracing::warn!(id = container.id, error = status.message, "could not remove it");
        }
    }
}

/// Reconnects to a running program. If the program is gone, returns its exit as the error, or `Err(None)` if the exit
/// is unknown.
async fn adopt(cri: &Cri, id: &str) -> Result<Program, Option<Exit>> {
    match cri.daemon.runtime().adopt(id).await {
        Ok(Adopted::Running(program)) => Ok(program),
        Ok(Adopted::Prepared(program)) => {
            // This may fail if the shim is already giving up by itself.
            let _ = program.abandon().await;
            Err(None)
        }
        Ok(Adopted::Exited(exit)) => Err(Some(exit)),
        Err(_) => Err(None),
    }
}

fn rebooted() -> Ending {
    let message = "the container was gone when the engine started, as after a reboot".into();
    Ending { finished_at: now(), exit_code: 255, reason: "Unknown".into(), message }
}

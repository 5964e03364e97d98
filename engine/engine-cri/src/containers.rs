//! The life cycle of a pod's container: created, running, exited, removed. A container never returns to an earlier
//! state.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine_grpc::{Code, Status};
use engine_runtime::Container as Program;

use crate::proto::{self, ContainerState, Ending, Entry, Text};
use crate::state::{Container, Sandbox};
use crate::translate::{self, resources};
use crate::{Cri, Result, failure, launch, now};

pub(crate) async fn create(cri: &Arc<Cri>, request: proto::CreateContainerRequest) -> Result<Text> {
    let sandbox = cri.sandbox(&request.pod_sandbox_id)?;
    let _lock = sandbox.lifecycle.lock().await;
    ready(&sandbox)?;
    let config = request.config.unwrap_or_default();
    if let Some(twin) = cri.containers_of(&sandbox).iter().find(|it| it.config.metadata == config.metadata) {
        let message = format!("container {} of this sandbox has the same name and attempt", twin.id);
        return Err(Status::new(Code::AlreadyExists, message));
    }
    let owner = cri.clone();
    let pod = sandbox.clone();
    let container =
        Arc::new(tokio::task::spawn_blocking(move || launch::create(&owner, &pod, config)).await??);
    cri.index().containers.insert(container.id.clone(), container.clone());
    Ok(Text { text: container.id.clone() })
}

pub(crate) async fn start(cri: &Arc<Cri>, id: Text) -> Result<()> {
    let container = cri.container(&id.text)?;
    let sandbox = cri.sandbox(&container.sandbox_id)?;
    let _pod = sandbox.lifecycle.lock().await;
    let _lock = container.lifecycle.lock().await;
    if container.state() != ContainerState::ContainerCreated {
        let message = format!("container {} was started or stopped before; create a new one", container.id);
        return Err(Status::new(Code::FailedPrecondition, message));
    }
    // Read the clock before starting, so that the start time is never later than the exit time.
    let started_at = now();
    match launch::start(cri, &sandbox, &container).await {
        Ok(program) => {
            watch(cri, &container, program, started_at);
            Ok(())
        }
        Err(status) => {
            let reason = "StartError".into();
            let message = status.message.clone();
            finish(cri, &container, Ending { finished_at: now(), exit_code: 128, reason, message }).await;
            Err(Status::failed(format!("could not start the container: {}", status.message)))
        }
    }
}

/// Returns the sandbox's init process, whose namespaces the pod's containers join. Fails if the sandbox is not ready.
pub(crate) fn ready(sandbox: &Sandbox) -> Result<Program> {
    let error = || Status::new(Code::FailedPrecondition, format!("sandbox {} is not ready", sandbox.id));
    sandbox.program().ok_or_else(error)
}

/// Records that the container is running, and records its exit when it ends.
pub(crate) fn watch(cri: &Arc<Cri>, container: &Arc<Container>, program: Program, started_at: i64) {
    cri.append_to_record(&container.id, &Entry { started_at, ..Entry::default() });
    {
        let mut live = container.live();
        live.program = Some(program.clone());
        live.started_at = started_at;
    }
    note_images(cri, container);
    let annotations = cri.sandbox(&container.sandbox_id).map(|sandbox| sandbox.config.annotations.clone());
    let host_paths = container.config.mounts.iter().map(|mount| mount.host_path.as_str());
    cri.daemon.note_pod_mounts(&program, host_paths, &annotations.unwrap_or_default());
    let cri = cri.clone();
    let container = container.clone();
    // This task ends when the program exits.
    tokio::spawn(async move {
        let exit = program.wait().await;
        let _lock = container.lifecycle.lock().await;
        if container.program().is_some() && !cri.is_going_down.load(Ordering::Relaxed) {
            finish(&cri, &container, translate::ending(&exit)).await;
        }
    });
}

/// Records the exit unless it is already recorded, and then frees the program's resources. The caller holds the
/// lifecycle lock.
pub(crate) async fn finish(cri: &Cri, container: &Container, ending: Ending) {
    if container.state() != ContainerState::ContainerExited {
        let started_at = container.live().started_at;
        cri.append_to_record(
            &container.id,
            &Entry { started_at, ending: Some(ending.clone()), ..Entry::default() },
        );
        {
            let mut live = container.live();
            live.program = None;
            live.ending = Some(ending);
        }
        note_images(cri, container);
    }
    launch::clean_up(cri, container).await;
}

/// Reports to the engine which images the container uses, so that they are not removed.
pub(crate) fn note_images(cri: &Cri, container: &Container) {
    let mounted = container.config.mounts.iter().filter_map(|mount| Some(&mount.image.as_ref()?.image_ref));
    let images = mounted.chain([&container.image_id]).filter_map(|id| id.parse().ok()).collect();
    cri.daemon.note_pod_container(
        &container.id,
        images,
        container.state() == ContainerState::ContainerRunning,
    );
}

pub(crate) async fn stop(cri: &Arc<Cri>, request: proto::StopContainerRequest) -> Result<()> {
    let Ok(container) = cri.container(&request.container_id) else { return Ok(()) };
    end(cri, &container, request.timeout).await
}

/// Sends the stop signal, and SIGKILL after `grace` seconds. Returns when the exit is recorded.
pub(crate) async fn end(cri: &Cri, container: &Container, grace: i64) -> Result<()> {
    // Do not hold the lock during the grace period, or a later call with a shorter timeout would have to wait for this
    // call.
    if let (Some(program), 1..) = (container.program(), grace)
        && program.signal(None, container.stop_signal).await.is_ok()
    {
        let _ = tokio::time::timeout(Duration::from_secs(grace.unsigned_abs()), program.wait()).await;
    }
    let _lock = container.lifecycle.lock().await;
    let ending = match container.program() {
        Some(program) => translate::ending(&launch::kill(&program).await?),
        None if container.state() == ContainerState::ContainerExited => return Ok(()),
        None => {
            let message = "the container was stopped before it was started".into();
            Ending { finished_at: now(), exit_code: 137, reason: "Error".into(), message }
        }
    };
    finish(cri, container, ending).await;
    Ok(())
}

pub(crate) async fn remove(cri: &Arc<Cri>, id: Text) -> Result<()> {
    let Ok(container) = cri.container(&id.text) else { return Ok(()) };
    destroy(cri, &container).await
}

pub(crate) async fn destroy(cri: &Arc<Cri>, container: &Container) -> Result<()> {
    end(cri, container, 0).await?;
    let owner = cri.clone();
    let id = container.id.clone();
    tokio::task::spawn_blocking(move || launch::delete(&owner, &id)).await??;
    cri.daemon.note_pod_container(&container.id, Vec::new(), false);
    cri.index().containers.remove(&container.id);
    Ok(())
}

pub(crate) async fn update_resources(
    cri: &Arc<Cri>,
    request: proto::UpdateContainerResourcesRequest,
) -> Result<()> {
    let container = cri.container(&request.container_id)?;
    let _lock = container.lifecycle.lock().await;
    let wanted = resources::updated(container.live().resources.clone(), request.linux.unwrap_or_default());
    if let Some(program) = container.program() {
        program.update(&resources::limits(&wanted)).map_err(failure)?;
        launch::set_further_limits(program.cgroup(), &wanted)?;
    }
    cri.append_to_record(&container.id, &Entry { resources: Some(wanted.clone()), ..Entry::default() });
    container.live().resources = wanted;
    Ok(())
}

pub(crate) async fn reopen_log(cri: &Arc<Cri>, id: Text) -> Result<()> {
    let program = cri.container(&id.text)?.running()?;
    program.reopen_log().await.map_err(failure)
}

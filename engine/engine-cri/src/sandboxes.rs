//! Sets up and tears down a sandbox's record, network, files, cgroup and init process.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use engine_grpc::{Code, Status};
use engine_host::host::LocalSystem;
use engine_runtime::{PodOptions, Resources};
use engine_types::spec::{Namespace, Spec};

use crate::proto::{self, Entry, Text};
use crate::state::Sandbox;
use crate::translate::sandbox as translate;
use crate::{Cri, Result, containers, failure, file_error, invalid, launch, network, now};

pub(crate) async fn run(cri: &Arc<Cri>, request: proto::RunPodSandboxRequest) -> Result<Text> {
    if !request.runtime_handler.is_empty() {
        return Err(invalid(format!(
            "the runtime handler {:?} does not exist; remove the pod's runtimeClassName",
            request.runtime_handler
        )));
    }
    let config = request.config.unwrap_or_default();
    let spec = translate::spec(&config, &LocalSystem)?;
    let sandbox = Arc::new(Sandbox::new(engine_host::random::id(), config, now()));
    let _lock = sandbox.lifecycle.lock().await;
    insert(cri, &sandbox)?;
    let outcome = set_up(cri, &sandbox, spec).await;
    if outcome.is_err()
        && let Err(status) = destroy(cri, &sandbox).await
    {
        tracing::warn!(
            sandbox = sandbox.id,
            error = status.message,
            "could not clean up after a failed start"
        );
    }
    // List the sandbox even if its clean-up failed, so that kubelet's garbage collection removes it.
    sandbox.live().is_listed = true;
    outcome.map(|()| Text { text: sandbox.id.clone() })
}

/// Registers a sandbox. Call it before creating the cgroup, because cAdvisor queries a new cgroup immediately and only
/// once.
fn insert(cri: &Cri, sandbox: &Arc<Sandbox>) -> Result<()> {
    let mut index = cri.index();
    if let Some(twin) = index.sandboxes.values().find(|it| it.config.metadata == sandbox.config.metadata) {
        let message = format!("sandbox {} has the same name, namespace, uid and attempt", twin.id);
        return Err(Status::new(Code::AlreadyExists, message));
    }
    index.sandboxes.insert(sandbox.id.clone(), sandbox.clone());
    Ok(())
}

async fn set_up(cri: &Arc<Cri>, sandbox: &Arc<Sandbox>, mut spec: Spec) -> Result<()> {
    let Sandbox { id, config, created_at, .. } = &**sandbox;
    cri.create_record(
        id,
        &Entry { created_at: *created_at, sandbox: Some(config.clone()), ..Entry::default() },
    )?;
    let runtime = cri.daemon.runtime();
    // The network is made on another thread meanwhile.
    let attaching = network::attach(cri, sandbox);
    let cgroup = write_files(cri, sandbox).and_then(|()| {
        // Devices need no restriction, because the sandbox's process has no capabilities and no `/dev`.
        let limits = Resources { cpu_shares: Some(2), all_devices: true, ..Resources::default() };
        runtime.make_cgroup_below(translate::cgroup_parent(config).as_deref(), id, &limits).map_err(failure)
    });
    let attached = attaching.await?;
    spec.id = id.clone();
    spec.cgroup = cgroup?.spec();
    if let Some((namespace, addresses)) = attached? {
        spec.namespaces.net = Namespace::Join(namespace);
        cri.append_to_record(id, &Entry { addresses: addresses.clone(), ..Entry::default() });
        sandbox.live().addresses = addresses;
    }
    let program = runtime.prepare_in_pod(&spec, &PodOptions::sandbox()).await.map_err(failure)?;
    sandbox.live().program = Some(program.clone());
    program.start().await.map_err(failure)
}

/// Writes the files in /etc that the pod's containers share.
fn write_files(cri: &Cri, sandbox: &Sandbox) -> Result<()> {
    let directory = cri.run_directory(&sandbox.id);
    let of_host = |path| fs::read_to_string(path).unwrap_or_default();
    let resolver = sandbox.config.dns_config.as_ref().map(translate::resolver);
    let texts = [
        resolver.unwrap_or_else(|| of_host("/etc/resolv.conf")),
        translate::hostname(&sandbox.config, &LocalSystem) + "\n",
        of_host("/etc/hosts"),
    ];
    fs::create_dir_all(&directory).map_err(|error| file_error("create", &directory, &error))?;
    for (name, text) in translate::FILES.iter().zip(texts) {
        let path = directory.join(name);
        fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o644)))
            .map_err(|error| file_error("write", &path, &error))?;
    }
    Ok(())
}

pub(crate) async fn stop(cri: &Arc<Cri>, id: Text) -> Result<()> {
    let Ok(sandbox) = cri.sandbox(&id.text) else { return Ok(()) };
    let _lock = sandbox.lifecycle.lock().await;
    tear_down(cri, &sandbox).await
}

pub(crate) async fn remove(cri: &Arc<Cri>, id: Text) -> Result<()> {
    let Ok(sandbox) = cri.sandbox(&id.text) else { return Ok(()) };
    let _lock = sandbox.lifecycle.lock().await;
    destroy(cri, &sandbox).await
}

/// Kills the pod, and frees its address and ports. Every step is idempotent.
async fn tear_down(cri: &Arc<Cri>, sandbox: &Arc<Sandbox>) -> Result<()> {
    for container in cri.containers_of(sandbox) {
        containers::end(cri, &container, 0).await?;
    }
    if let Some(program) = sandbox.program() {
        launch::kill(&program).await?;
    }
    sandbox.live().program = None;
    let parent = translate::cgroup_parent(&sandbox.config);
    let removal = cri.daemon.runtime().remove_below(parent.as_deref(), &sandbox.id);
    let (detached, removed) = tokio::join!(network::detach(cri, sandbox), removal);
    // The directory no longer exists after a reboot.
    let _ = fs::remove_dir_all(cri.run_directory(&sandbox.id));
    detached?.and(removed.map_err(failure))
}

async fn destroy(cri: &Arc<Cri>, sandbox: &Arc<Sandbox>) -> Result<()> {
    tear_down(cri, sandbox).await?;
    for container in cri.containers_of(sandbox) {
        containers::destroy(cri, &container).await?;
    }
    cri.remove_record(&sandbox.id)?;
    cri.index().sandboxes.remove(&sandbox.id);
    Ok(())
}

//! Sets up a container's layer, user, mounts, cgroup and shim.
//!
//! A container's spec is built twice: at creation, to report errors early, and at start. In between, the full
//! configuration is kept in the exec root. The record on disk omits the environment and the command line, because
//! kubelet puts Secrets into both.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine_api::host_config::{DeviceMapping, HostConfig};
use engine_core::spec::Seccomp;
use engine_core::system::System;
use engine_grpc::Status;
use engine_host::devices;
use engine_host::host::LocalSystem;
use engine_image::{Image, ImageId, RunConfig};
use engine_runtime::{CgroupSet, Container as Program, Exit, PodOptions, Resources, SafeRoot};
use engine_types::spec::{Mount, Rlimit, Rootfs, Spec};
use prost::Message;

use crate::proto::{self, ContainerConfig, Creation, Entry};
use crate::state::{Container, Sandbox};
use crate::translate::process::Filter;
use crate::translate::user::Accounts;
use crate::translate::{self, container::Surroundings, resources};
use crate::{Cri, Result, containers, failure, file_error, images, invalid, now};

/// How long to wait for a killed program to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ACCOUNTS_FILE: u64 = 4 << 20;
const MAX_CACHED_IMAGES: usize = 64;

/// A cache of the users and groups of recently used images, because reading them requires a mount.
#[derive(Default)]
pub(crate) struct AccountCache {
    by_image: Mutex<BTreeMap<ImageId, Arc<Accounts>>>,
}

/// Creates a container that is ready to be started. This call blocks.
pub(crate) fn create(cri: &Cri, sandbox: &Sandbox, mut config: ContainerConfig) -> Result<Container> {
    let store = &cri.daemon.image_store().lease();
    let requested = config.image.clone().unwrap_or_default();
    let image = store.lookup(&requested.image).map_err(failure)?;
    for mounted in config.mounts.iter_mut().filter_map(|mount| mount.image.as_mut()) {
        mounted.image_ref = store.lookup(&mounted.image).map_err(failure)?.id.to_string();
    }
    let defaults = image.config.config.clone().unwrap_or_default();
    let (image_name, image_ref) = images::names_for_container(store, &image.id, &requested);
    let creation = Creation {
        sandbox_id: sandbox.id.clone(),
        config: Some(ContainerConfig { envs: vec![], command: vec![], args: vec![], ..config.clone() }),
        image_id: image.id.to_string(),
        image_name,
        image_ref,
        user: Some(translate::user::resolve(
            &translate::security(&config),
            &defaults.user,
            &*accounts(cri, &image)?,
        )?),
        log_path: translate::container::log_path(&sandbox.config, &config),
        cgroup_parent: translate::sandbox::cgroup_parent(&sandbox.config).unwrap_or_default(),
        stop_signal: translate::process::stop_signal(config.stop_signal, &defaults.stop_signal)?,
    };
    let id = engine_host::random::id();
    let created_at = now();
    let container = Container::new(id.clone(), creation.clone(), created_at);
    let make = || {
        cri.create_record(&id, &Entry { created_at, container: Some(creation), ..Entry::default() })?;
        store.create_writable(&id, Some(&image.id), false).map_err(failure)?;
        describe(cri, sandbox, &container, &config, &defaults)?;
        let path = config_path(cri, &container);
        fs::write(&path, config.encode_to_vec()).map_err(|error| file_error("write", &path, &error))
    };
    match make() {
        Ok(()) => {
            // Mark the images as in use while the lease still protects them.
            containers::note_images(cri, &container);
            Ok(container)
        }
        Err(status) => {
            // If this fails, the record is removed together with its sandbox, after the engine's next start.
            let _ = delete(cri, &id);
            Err(status)
        }
    }
}

/// Removes a container's image mounts, writable layer and record, undoing [`create`]. Blocking.
pub(crate) fn delete(cri: &Cri, id: &str) -> Result<()> {
    cri.daemon.unmount_images(id);
    cri.daemon.image_store().remove_writable(id);
    cri.remove_record(id)
}

/// Starts the container's program. If this fails, the caller must clean up.
pub(crate) async fn start(
    cri: &Arc<Cri>,
    sandbox: &Arc<Sandbox>,
    container: &Arc<Container>,
) -> Result<Program> {
    let owner = cri.clone();
    let pod = sandbox.clone();
    let own = container.clone();
    let spec = tokio::task::spawn_blocking(move || set_up(&owner, &pod, &own)).await??;
    let options =
        PodOptions::container((!container.log_path.is_empty()).then(|| (&container.log_path).into()));
    let program = cri.daemon.runtime().prepare_in_pod(&spec, &options).await.map_err(failure)?;
    for warning in program.warnings() {
        tracing::debug!(container = container.id, "{warning}");
    }
    if let Err(error) = program.start().await {
        // The caller reports the first error.
        let _ = kill(&program).await;
        return Err(failure(error));
    }
    Ok(program)
}

/// Creates the cgroup, and returns the spec that refers to it.
fn set_up(cri: &Cri, sandbox: &Sandbox, container: &Container) -> Result<Spec> {
    let path = config_path(cri, container);
    let bytes = fs::read(&path).map_err(|error| file_error("read", &path, &error))?;
    let config = ContainerConfig::decode(bytes::Bytes::from(bytes))?;
    let image = cri.daemon.image_store().lookup(&container.image_id).map_err(failure)?;
    let (spec, limits) =
        describe(cri, sandbox, container, &config, &image.config.config.clone().unwrap_or_default())?;
    let cgroup =
        cri.daemon.runtime().make_cgroup_below(container.cgroup_parent.as_deref(), &container.id, &limits);
    let cgroup = cgroup.map_err(failure)?;
    let wanted = container.live().resources.clone();
    set_further_limits(&cgroup, &wanted)?;
    Ok(Spec { cgroup: cgroup.spec(), ..spec })
}

pub(crate) fn set_further_limits(cgroup: &CgroupSet, wanted: &proto::LinuxContainerResources) -> Result<()> {
    for huge in &wanted.hugepage_limits {
        cgroup.set_hugepage_limit(&huge.page_size, huge.limit).map_err(failure)?;
    }
    wanted.unified.iter().try_for_each(|(name, value)| cgroup.set_unified(name, value)).map_err(failure)
}

/// Kills a sandbox's or a container's processes, and waits for the exit.
pub(crate) async fn kill(program: &Program) -> Result<Exit> {
    if program.is_running() && program.kill_all().is_err() {
        // The program may have just exited by itself.
        let _ = program.signal(None, engine_core::signal::KILL).await;
    }
    tokio::time::timeout(KILL_TIMEOUT, program.wait()).await.map_err(|_| {
        Status::failed(format!(
            "{} still runs a minute after SIGKILL; it may be waiting for a disk",
            program.id()
        ))
    })
}

/// Removes the cgroup with the processes that are left in it, and the shim's files.
pub(crate) async fn clean_up(cri: &Cri, container: &Container) {
    if let Err(error) =
        cri.daemon.runtime().remove_below(container.cgroup_parent.as_deref(), &container.id).await
    {
        tracing::warn!(container = container.id, %error, "could not clean up after a pod's container");
    }
    if container.state() == proto::ContainerState::ContainerExited {
        // The file no longer exists after a reboot.
        let _ = fs::remove_file(config_path(cri, container));
    }
}

fn config_path(cri: &Cri, container: &Container) -> PathBuf {
    cri.run_directory(&container.sandbox_id).join(&container.id)
}

/// Returns the container's spec, which has no cgroup yet, together with the resource limits for that cgroup. Also
/// creates missing mount sources.
fn describe(
    cri: &Cri,
    sandbox: &Sandbox,
    container: &Container,
    config: &ContainerConfig,
    image: &RunConfig,
) -> Result<(Spec, Resources)> {
    let security = translate::security(config);
    let target =
        translate::container::target_id(&security).map(|id| target_pid(cri, sandbox, id)).transpose()?;
    let surroundings = Surroundings {
        sandbox: &sandbox.config,
        sandbox_pid: containers::ready(sandbox)?.pid(),
        target_pid: target,
        files: &cri.run_directory(&sandbox.id),
        hostname: &translate::sandbox::hostname(&sandbox.config, &LocalSystem),
        is_cgroup2: LocalSystem.is_cgroup2(),
    };
    let mut spec = translate::container::spec(config, image, &container.user, &surroundings)?;
    let layer = cri
        .daemon
        .image_store()
        .writable(&container.id)
        .ok_or_else(|| Status::failed("the container's layer is gone"))?;
    spec.id.clone_from(&container.id);
    add_mounts(cri, &mut spec, config, image, &layer.upper.with_file_name("volumes"))?;
    // The overlay is volatile, because a pod's container never outlives a reboot. Its exit therefore need not wait for
    // a disk sync.
    let lower = layer.lowers.clone();
    let upper = layer.upper.clone();
    let work = layer.work.clone();
    spec.rootfs = Rootfs::Overlay { lower, upper, work, volatile: true };
    spec.process.seccomp = filter(cri, translate::process::filter(&security)?, &spec.process.capabilities)?;
    for limit in &cri.daemon.config().ulimits {
        spec.process.rlimits.push(Rlimit { name: limit.name.clone(), soft: limit.soft, hard: limit.hard });
    }
    let mapping = |device: &proto::Device| DeviceMapping {
        path_on_host: device.host_path.clone(),
        path_in_container: device.container_path.clone(),
        cgroup_permissions: device.permissions.clone(),
    };
    let mappings = Some(config.devices.iter().map(mapping).collect());
    let host = HostConfig { privileged: security.privileged, devices: mappings, ..HostConfig::default() };
    spec.devices = devices::nodes(&host).map_err(failure)?;
    let devices = devices::rules(&host).map_err(failure)?;
    let all_devices = security.privileged;
    Ok((spec, Resources { devices, all_devices, ..resources::limits(&container.live().resources) }))
}

fn target_pid(cri: &Cri, sandbox: &Sandbox, id: &str) -> Result<i32> {
    let target = cri.container(id)?;
    if target.sandbox_id != sandbox.id {
        return Err(invalid(format!("the target container {id} belongs to another pod")));
    }
    Ok(target.running()?.pid())
}

/// Adds kubelet's mounts, plus a directory in `volumes` for each image `VOLUME` that those mounts do not cover.
fn add_mounts(
    cri: &Cri,
    spec: &mut Spec,
    config: &ContainerConfig,
    image: &RunConfig,
    volumes: &Path,
) -> Result<()> {
    let mut mounts = Vec::new();
    for (number, requested) in config.mounts.iter().enumerate() {
        let mut mount = translate::mounts::mount(requested)?;
        if let Some(mounted) = &requested.image {
            mount.source = cri.daemon.mount_image(&spec.id, number, &mounted.image_ref).map_err(failure)?;
            if SafeRoot::open(&mount.source).and_then(|root| root.handle(&mount.subpath)).is_err() {
                return Err(invalid(format!("the image {} has no path {:?}", mounted.image, mount.subpath)));
            }
        } else if !mount.source.exists() {
            create_host_path(&mount.source)?;
        }
        mounts.push(mount);
    }
    for (target, mount, inside) in translate::mounts::nested_volumes(image, &mounts) {
        // An NFS server may refuse root, and the program may not need the directory.
        if let Err(error) = create_nested_volume(cri, &spec.id, &target, &mount.source, &inside) {
            tracing::warn!(container = spec.id, volume = target, %error, "could not create the image's volume");
        }
    }
    for (number, target) in translate::mounts::uncovered_volumes(image, &mounts).into_iter().enumerate() {
        let source = volumes.join(number.to_string());
        if !source.exists() {
            fs::create_dir_all(&source).map_err(|error| file_error("create", &source, &error))?;
            cri.daemon.fill_image_volume(&spec.id, &target, &source).map_err(failure)?;
        }
        mounts.push(Mount { source, target, ..Mount::default() });
    }
    translate::mounts::add(spec, mounts);
    Ok(())
}

/// Creates the directory `inside` in a pod's volume, and fills it with the files that the image has at `target`. Does
/// nothing if `inside` already exists.
fn create_nested_volume(cri: &Cri, id: &str, target: &str, volume: &Path, inside: &str) -> io::Result<()> {
    let volume = SafeRoot::open(volume)?;
    if volume.handle_nofollow(inside).is_ok() {
        return Ok(());
    }
    // Refer to the directory by its descriptor, because a running container may replace any part of the path with a
    // symbolic link.
    let directory = volume.make_directory(inside)?;
    let path = format!("/proc/self/fd/{}", directory.as_raw_fd());
    cri.daemon
        .fill_image_volume(id, target, path.as_ref())
        .map_err(|error| io::Error::other(error.to_string()))
}

/// Creates a missing host path. The target of a dangling link is not created, because it may be on an unmounted disk.
fn create_host_path(path: &Path) -> Result<()> {
    let Err(error) = fs::create_dir_all(path) else { return Ok(()) };
    let mut missing = path.ancestors().filter(|ancestor| !ancestor.exists());
    let reason = match missing.find_map(|link| Some((link, link.read_link().ok()?))) {
        Some((link, target)) => {
            format!(
                "the link {} leads to {}, which does not exist; create that first",
                link.display(),
                target.display()
            )
        }
        None if error.kind() == ErrorKind::ReadOnlyFilesystem => {
            "that part of the node is read-only; use a path below /var, /data, /srv, /opt or /mnt".to_owned()
        }
        None => error.to_string(),
    };
    Err(Status::failed(format!("could not create {}: {reason}", path.display())))
}

fn filter(cri: &Cri, wanted: Filter<'_>, capabilities: &[String]) -> Result<Vec<u64>> {
    match wanted {
        Filter::Unconfined => Ok(Vec::new()),
        Filter::Default => cri.daemon.seccomp_filter(Seccomp::EngineDefault, capabilities).map_err(failure),
        Filter::File(path) => {
            let unusable =
                |reason: String| invalid(format!("cannot load the seccomp profile {path}: {reason}"));
            let text = text_input::read(path).map_err(|error| unusable(error.to_string()))?;
            cri.daemon
                .seccomp_filter(Seccomp::Profile(&text), capabilities)
                .map_err(|error| unusable(error.message))
        }
    }
}

fn accounts(cri: &Cri, image: &Image) -> Result<Arc<Accounts>> {
    let cache = || cri.accounts.by_image.lock().expect("no code panics holding it");
    if let Some(known) = cache().get(&image.id) {
        return Ok(known.clone());
    }
    let store = cri.daemon.image_store();
    let root =
        SafeRoot::from_fd(store.lower_dirs(image).and_then(|it| store.view_image(&it)).map_err(failure)?);
    let read =
        |path| String::from_utf8_lossy(&root.read(path, MAX_ACCOUNTS_FILE).unwrap_or_default()).into_owned();
    let accounts = Arc::new(Accounts { passwd: read("etc/passwd"), group: read("etc/group") });
    let mut cache = cache();
    if cache.len() >= MAX_CACHED_IMAGES {
        cache.clear();
    }
    cache.insert(image.id, accounts.clone());
    Ok(accounts)
}

//! Prepares, adopts and removes containers.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use engine_shim::pod::{POD_FILE, PodOptions};
use engine_shim::spec::Spec;
use engine_shim::wire::{
    Exit, Reply, Request, SOCKET_FILE, SPEC_FILE, STARTED_FILE, Started, secret_variable,
};
use tokio::net::UnixStream;

use crate::cgroup::{CgroupSet, Cgroups};
use crate::channel::Channel;
use crate::container::{Container, checked, lost, read_exit, unexpected, watch_end};
use crate::error::{At, RuntimeError};
use crate::program::{SealedProgram, ShimProgram};
use crate::spawner::Spawner;
use engine_types::limits::Resources;

/// How long a new shim may take to listen, once it was spawned.
const SHIM_SETUP: Duration = Duration::from_millis(1500);
const SHIM_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The paths and the shim that a [`Runtime`] uses.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// The parent of each container's state directory. It is on a tmpfs, for example `/run/docker/shim`.
    pub state_dir: PathBuf,
    pub shim: ShimProgram,
    /// Parent of the containers' cgroups, e.g. `docker`.
    pub cgroup_parent: String,
}

pub struct Runtime {
    config: RuntimeConfig,
    program: SealedProgram,
    /// The thread that spawns shims, started on first use.
    spawner: Mutex<Option<Spawner>>,
    cgroups: Cgroups,
}

/// The state in which a restarted engine finds a container.
#[derive(Debug)]
pub enum Adopted {
    /// The container was set up but never started.
    Prepared(Container),
    Running(Container),
    Exited(Exit),
}

impl Runtime {
    pub fn new(config: RuntimeConfig) -> Result<Self, RuntimeError> {
        std::fs::create_dir_all(&config.state_dir).at("create", &config.state_dir)?;
        set_mode(&config.state_dir, 0o700).at("protect", &config.state_dir)?;
        let program = SealedProgram::open(&config.shim).at("read the program of", "engine-shim")?;
        let cgroups = Cgroups::detect(&config.cgroup_parent)?;
        Ok(Self { config, program, spawner: Mutex::default(), cgroups })
    }

    /// Returns the host's cgroup hierarchies, which determine the supported limits.
    #[must_use]
    pub fn cgroups(&self) -> &Cgroups {
        &self.cgroups
    }

    /// Performs the one-time setup that would otherwise delay the first container. Any error is reported when that
    /// container starts.
    pub fn warm_up(&self) {
        if let Err(error) = self.with_spawner(|_| Ok(())) {
            tracing::debug!(%error, "could not prepare for spawning shims");
        }
    }

    fn with_spawner(&self, work: impl FnOnce(&Spawner) -> io::Result<()>) -> io::Result<()> {
        let mut slot = self.spawner.lock().unwrap_or_else(PoisonError::into_inner);
        let start = || Spawner::start(&self.program.path()?, &self.config.state_dir);
        let spawner = slot.take().map_or_else(start, Ok)?;
        work(slot.insert(spawner))
    }

    /// Makes the container's cgroups and sets its limits.
    pub fn make_cgroup(&self, id: &str, resources: &Resources) -> Result<CgroupSet, RuntimeError> {
        self.cgroups.create(id, None, resources)
    }

    /// Creates the container's cgroups below a custom parent, and sets their limits. `parent` is a normalised path from
    /// the hierarchy's root. Remove the cgroups with [`Runtime::remove_below`].
    pub fn make_cgroup_below(
        &self,
        parent: Option<&str>,
        id: &str,
        resources: &Resources,
    ) -> Result<CgroupSet, RuntimeError> {
        self.cgroups.create(id, parent, resources)
    }

    /// Spawns a shim and sets up the container. The program does not run until [`Container::start`]. After a failure,
    /// only the cgroup remains.
    pub async fn prepare(&self, spec: &Spec) -> Result<Container, RuntimeError> {
        self.prepare_with_secrets(spec, &[]).await
    }

    /// Prepares a container with extra `NAME=VALUE` environment variables. They override the spec's variables and are
    /// never written to a file.
    pub async fn prepare_with_secrets(
        &self,
        spec: &Spec,
        secret_env: &[String],
    ) -> Result<Container, RuntimeError> {
        self.prepare_with(spec, secret_env, None).await
    }

    /// Works like [`Runtime::prepare`] for a pod's sandbox or one of the pod's containers.
    pub async fn prepare_in_pod(&self, spec: &Spec, options: &PodOptions) -> Result<Container, RuntimeError> {
        self.prepare_with(spec, &[], Some(options)).await
    }

    /// Prepares any kind of container: Docker containers, build steps and pods. Setup that depends only on the spec
    /// belongs here.
    async fn prepare_with(
        &self,
        spec: &Spec,
        secret_env: &[String],
        pod: Option<&PodOptions>,
    ) -> Result<Container, RuntimeError> {
        crate::legacy_tables::load_for(&spec.process).await;
        let state = self.state(&spec.id);
        match std::fs::create_dir(&state) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                std::fs::remove_dir_all(&state).at("clear", &state)?;
                std::fs::create_dir(&state).at("create", &state)?;
            }
            other => other.at("create", &state)?,
        }
        match self.spawn(spec, secret_env, pod, &state).await {
            Err(error) => {
                // If the directory cannot be deleted, `remove` reports the error later.
                let _ = std::fs::remove_dir_all(&state);
                Err(error)
            }
            done => done,
        }
    }

    async fn spawn(
        &self,
        spec: &Spec,
        secret_env: &[String],
        pod: Option<&PodOptions>,
        state: &Path,
    ) -> Result<Container, RuntimeError> {
        let failed = |source| RuntimeError::Spawn { id: spec.id.clone(), source };
        let path = state.join(SPEC_FILE);
        let text = serde_json::to_vec(spec).map_err(|error| failed(io::Error::other(error)))?;
        std::fs::write(&path, text).at("write", &path)?;
        if let Some(pod) = pod {
            let text = serde_json::to_vec(pod).map_err(|error| failed(io::Error::other(error)))?;
            std::fs::write(state.join(POD_FILE), text).at("write", state.join(POD_FILE))?;
        }
        let (ours, theirs) = std::os::unix::net::UnixStream::pair().map_err(failed)?;
        let env = secret_env.iter().enumerate().map(|(number, pair)| (secret_variable(number), pair));
        self.with_spawner(|spawner| spawner.spawn(state.as_os_str(), env.collect(), theirs.into()))
            .map_err(failed)?;
        ours.set_nonblocking(true).map_err(failed)?;
        let mut control = Channel::new(UnixStream::from_std(ours).map_err(failed)?);
        let reply = tokio::time::timeout(crate::channel::TIMEOUT, control.reply())
            .await
            .map_err(|_| failed(io::ErrorKind::TimedOut.into()))?
            .map_err(failed)?;
        match checked(reply)? {
            Reply::Prepared { pid, warnings } => {
                self.take_over(state, spec.clone(), pid, warnings, control).await
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn take_over(
        &self,
        state: &Path,
        spec: Spec,
        pid: i32,
        warnings: Vec<String>,
        control: Channel,
    ) -> Result<Container, RuntimeError> {
        let gone = |source| RuntimeError::ShimGone { id: spec.id.clone(), source };
        let mut watcher = Channel::connect(state).await.map_err(gone)?;
        watcher.send(&Request::Wait).await.map_err(gone)?;
        let cgroup = self.cgroups.existing(&spec.cgroup);
        let (container, sender) = Container::new(state.to_owned(), spec, pid, warnings, control, cgroup);
        tokio::spawn(watch_end(watcher, state.to_owned(), sender));
        Ok(container)
    }

    /// Returns the containers with a state directory, in no order.
    pub fn list(&self) -> Result<Vec<String>, RuntimeError> {
        let dir = &self.config.state_dir;
        let entries = std::fs::read_dir(dir).at("list", dir)?;
        Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    /// Adopts an existing container by connecting to its shim, or by reading the files that the shim left.
    pub async fn adopt(&self, id: &str) -> Result<Adopted, RuntimeError> {
        let state = self.state(id);
        let spec_path = state.join(SPEC_FILE);
        let text = std::fs::read(&spec_path).at("read", &spec_path)?;
        let spec: Spec = serde_json::from_slice(&text).map_err(io::Error::other).at("parse", &spec_path)?;
        // A shim that was spawned a moment ago does not listen yet.
        let end = tokio::time::Instant::now() + SHIM_SETUP;
        while !state.join(SOCKET_FILE).exists() && tokio::time::Instant::now() < end {
            tokio::time::sleep(SHIM_POLL_INTERVAL).await;
        }
        match self.reconnect(&state, spec.clone()).await {
            Ok(adopted) => Ok(adopted),
            Err(_) => {
                // A shim that was killed may have left processes. Their cgroup may be gone too.
                if read_exit(&state).is_none() {
                    let _ = self.cgroups.existing(&spec.cgroup).kill_all();
                }
                Ok(Adopted::Exited(lost(&state)))
            }
        }
    }

    async fn reconnect(&self, state: &Path, spec: Spec) -> Result<Adopted, RuntimeError> {
        let gone = |source| RuntimeError::ShimGone { id: spec.id.clone(), source };
        let mut control = Channel::connect(state).await.map_err(gone)?;
        match control.call(&Request::State).await.map_err(gone)? {
            Reply::State { exit: Some(exit), .. } => Ok(Adopted::Exited(exit)),
            Reply::State { pid, running, .. } => {
                let container = self.take_over(state, spec.clone(), pid, Vec::new(), control).await?;
                Ok(if running { Adopted::Running(container) } else { Adopted::Prepared(container) })
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the record that the shim wrote when the container's program started.
    #[must_use]
    pub fn started(&self, id: &str) -> Option<Started> {
        serde_json::from_slice(&std::fs::read(self.state(id).join(STARTED_FILE)).ok()?).ok()
    }

    /// Removes the cgroups and state directory of an exited container, continuing after errors. Its mounts have already
    /// disappeared with its mount namespace.
    pub async fn remove(&self, id: &str) -> Result<(), RuntimeError> {
        self.remove_below(None, id).await
    }

    /// Removes the cgroups and state directory of an exited container that has a custom cgroup parent.
    pub async fn remove_below(&self, parent: Option<&str>, id: &str) -> Result<(), RuntimeError> {
        let mut left = Vec::new();
        if let Err(error) = self.cgroups.remove(id, parent).await {
            left.push(error.to_string());
        }
        let state = self.state(id);
        match std::fs::remove_dir_all(&state) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                left.push(format!("{}: {error}", state.display()))
            }
            _ => {}
        }
        if left.is_empty() { Ok(()) } else { Err(RuntimeError::Cleanup(left)) }
    }

    fn state(&self, id: &str) -> PathBuf {
        self.config.state_dir.join(id)
    }
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
}

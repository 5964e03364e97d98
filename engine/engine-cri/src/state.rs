//! The in-memory state of sandboxes and containers.
//!
//! Code that changes a pod takes the sandbox's `lifecycle` lock first, and then the container's. Readers take neither
//! lock.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use engine_grpc::{Code, Status};
use engine_runtime::Container as Program;

use crate::proto::{self, ContainerState, Creation, Ending, NamespaceMode, PodSandboxState};
use crate::{Cri, Result, translate};

#[derive(Default)]
pub(crate) struct Index {
    pub(crate) sandboxes: BTreeMap<String, Arc<Sandbox>>,
    pub(crate) containers: BTreeMap<String, Arc<Container>>,
}

/// A pod's namespaces and address.
pub(crate) struct Sandbox {
    pub(crate) id: String,
    pub(crate) config: proto::PodSandboxConfig,
    pub(crate) created_at: i64,
    pub(crate) lifecycle: tokio::sync::Mutex<()>,
    live: Mutex<LiveSandbox>,
}

#[derive(Default)]
pub(crate) struct LiveSandbox {
    /// Whether list calls include the sandbox. False during setup, because kubelet would mistake the half-built sandbox
    /// for a dead one.
    pub(crate) is_listed: bool,
    pub(crate) program: Option<Program>,
    pub(crate) addresses: Vec<String>,
}

/// One run attempt of a pod's container. It is started at most once.
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) sandbox_id: String,
    /// The container's configuration, without the environment and the command line.
    pub(crate) config: proto::ContainerConfig,
    pub(crate) image_id: String,
    pub(crate) image_name: String,
    pub(crate) image_ref: String,
    pub(crate) user: proto::LinuxContainerUser,
    /// The absolute path of the log. Empty if there is no log.
    pub(crate) log_path: String,
    pub(crate) cgroup_parent: Option<String>,
    pub(crate) stop_signal: i32,
    pub(crate) created_at: i64,
    pub(crate) lifecycle: tokio::sync::Mutex<()>,
    live: Mutex<LiveContainer>,
}

#[derive(Default)]
pub(crate) struct LiveContainer {
    pub(crate) program: Option<Program>,
    pub(crate) started_at: i64,
    pub(crate) ending: Option<Ending>,
    pub(crate) resources: proto::LinuxContainerResources,
}

impl Sandbox {
    pub(crate) fn new(id: String, config: proto::PodSandboxConfig, created_at: i64) -> Sandbox {
        Sandbox { id, config, created_at, lifecycle: tokio::sync::Mutex::default(), live: Mutex::default() }
    }

    pub(crate) fn live(&self) -> MutexGuard<'_, LiveSandbox> {
        self.live.lock().expect("no code panics holding it")
    }

    /// Returns the sandbox's init process while the sandbox is ready.
    pub(crate) fn program(&self) -> Option<Program> {
        self.live().program.clone().filter(Program::is_running)
    }

    pub(crate) fn state(&self) -> PodSandboxState {
        self.program().map_or(PodSandboxState::SandboxNotready, |_| PodSandboxState::SandboxReady)
    }

    pub(crate) fn uses_host_network(&self) -> bool {
        translate::sandbox::options(&self.config).network() == NamespaceMode::Node
    }
}

impl Container {
    pub(crate) fn new(id: String, creation: Creation, created_at: i64) -> Container {
        let mut config = creation.config.unwrap_or_default();
        let resources = config.linux.as_mut().and_then(|linux| linux.resources.take()).unwrap_or_default();
        Container {
            id,
            sandbox_id: creation.sandbox_id,
            config,
            image_id: creation.image_id,
            image_name: creation.image_name,
            image_ref: creation.image_ref,
            user: creation.user.unwrap_or_default(),
            log_path: creation.log_path,
            cgroup_parent: Some(creation.cgroup_parent).filter(|parent| !parent.is_empty()),
            stop_signal: creation.stop_signal,
            created_at,
            lifecycle: tokio::sync::Mutex::default(),
            live: Mutex::new(LiveContainer { resources, ..LiveContainer::default() }),
        }
    }

    pub(crate) fn live(&self) -> MutexGuard<'_, LiveContainer> {
        self.live.lock().expect("no code panics holding it")
    }

    /// Returns the container's program until its exit is recorded.
    pub(crate) fn program(&self) -> Option<Program> {
        self.live().program.clone()
    }

    /// Returns the container's program, or an error if the container is not running.
    pub(crate) fn running(&self) -> Result<Program> {
        let error = || Status::new(Code::FailedPrecondition, format!("container {} is not running", self.id));
        self.program().ok_or_else(error)
    }

    pub(crate) fn state(&self) -> ContainerState {
        self.live().state()
    }
}

impl LiveContainer {
    pub(crate) fn state(&self) -> ContainerState {
        match (&self.ending, self.started_at) {
            (Some(_), _) => ContainerState::ContainerExited,
            (None, 0) => ContainerState::ContainerCreated,
            (None, _) => ContainerState::ContainerRunning,
        }
    }
}

impl Cri {
    pub(crate) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().expect("no code panics holding it")
    }

    /// Finds a sandbox by its ID or a unique prefix.
    pub(crate) fn sandbox(&self, id: &str) -> Result<Arc<Sandbox>> {
        find(&self.index().sandboxes, id).ok_or_else(|| not_found("sandbox", id))
    }

    /// Finds a container by its ID or a unique prefix.
    pub(crate) fn container(&self, id: &str) -> Result<Arc<Container>> {
        find(&self.index().containers, id).ok_or_else(|| not_found("container", id))
    }

    pub(crate) fn sandboxes(&self) -> Vec<Arc<Sandbox>> {
        self.index().sandboxes.values().cloned().collect()
    }

    pub(crate) fn containers(&self) -> Vec<Arc<Container>> {
        self.index().containers.values().cloned().collect()
    }

    pub(crate) fn containers_of(&self, sandbox: &Sandbox) -> Vec<Arc<Container>> {
        self.index().containers.values().filter(|it| it.sandbox_id == sandbox.id).cloned().collect()
    }

    /// Returns the directory for a pod's files that need not survive a reboot.
    pub(crate) fn run_directory(&self, sandbox_id: &str) -> PathBuf {
        self.daemon.config().exec_root.join("pods").join(sandbox_id)
    }
}

pub(crate) fn has_labels(labels: &BTreeMap<String, String>, selector: &BTreeMap<String, String>) -> bool {
    selector.iter().all(|(key, value)| labels.get(key) == Some(value))
}

fn find<T: Clone>(all: &BTreeMap<String, T>, prefix: &str) -> Option<T> {
    let from = all.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    let mut matches = from.take_while(|(id, _)| !prefix.is_empty() && id.starts_with(prefix));
    let (_, first) = matches.next()?;
    matches.next().is_none().then(|| first.clone())
}

fn not_found(kind: &str, id: &str) -> Status {
    Status::new(Code::NotFound, format!("{kind} {id:?} not found"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_must_fit_exactly_one_id() {
        let all = BTreeMap::from([("ab1".to_owned(), 1), ("ab2".to_owned(), 2), ("c".to_owned(), 3)]);
        let found = ["ab1", "ab", "c", "b", "", "ab12"].map(|prefix| find(&all, prefix));
        assert_eq!(found, [Some(1), None, Some(3), None, None, None]);
        assert_eq!(find(&BTreeMap::from([("a".to_owned(), 1)]), ""), None);
    }
}

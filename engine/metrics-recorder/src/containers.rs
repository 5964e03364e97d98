//! Finds the running containers and their cgroups through Docker's API.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use engine_client::{ContainerSummary, blocking_get};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::cgroup::Cgroup;
use crate::{lock, procfs};

/// The total timeout of one listing. Containers that are not inspected in time are left for the next listing.
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE: u64 = 32 << 20;

#[derive(Clone)]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) pid: u32,
    pub(crate) cgroup: Cgroup,
    labels: BTreeMap<String, String>,
}

impl Container {
    /// Returns the value of a label, or an empty string if it is absent.
    pub(crate) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }
}

pub(crate) struct Engine {
    socket: PathBuf,
    /// The known containers, by ID. A container is inspected only once after each of its starts. This cache also lets
    /// containers be measured while the engine is down.
    known: Mutex<BTreeMap<String, Container>>,
    /// Returns the engine's change counter. Present only if the engine runs in this process.
    revision: Option<Box<dyn Fn() -> u64 + Send + Sync>>,
    /// The revision of the last listing, and the number of containers in it.
    listed: Mutex<Option<(u64, usize)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Details {
    state: State,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct State {
    pid: u32,
}

impl Engine {
    pub(crate) fn new(socket: PathBuf) -> Self {
        Self { socket, known: Mutex::default(), revision: None, listed: Mutex::default() }
    }

    pub(crate) fn with_revision(self, revision: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self { revision: Some(Box::new(revision)), ..self }
    }

    pub(crate) fn containers(&self) -> Vec<Container> {
        let deadline = Instant::now() + TIMEOUT;
        let mut known = lock(&self.known);
        known.retain(|id, container| cgroup_of(id, container.pid).is_some());
        let revision = self.revision.as_ref().map(|read| read());
        if revision.is_some_and(|revision| *lock(&self.listed) == Some((revision, known.len()))) {
            return known.values().cloned().collect();
        }
        match self.get::<Vec<ContainerSummary>>("/containers/json", deadline) {
            Ok(listed) => {
                *lock(&self.listed) = revision.map(|revision| (revision, listed.len()));
                let found =
                    listed.into_iter().filter_map(|it| self.locate(known.remove(&it.id), it, deadline));
                *known = found.map(|container| (container.id.clone(), container)).collect();
            }
            Err(error) => tracing::debug!(%error, "could not list containers for metrics"),
        }
        known.values().cloned().collect()
    }

    fn locate(
        &self,
        known: Option<Container>,
        summary: ContainerSummary,
        deadline: Instant,
    ) -> Option<Container> {
        let ContainerSummary { id, names, labels, .. } = summary;
        let name = names
            .iter()
            .filter_map(|name| name.strip_prefix('/'))
            .find(|name| !name.contains('/'))?
            .to_owned();
        if let Some(known) = known {
            return Some(Container { name, ..known });
        }
        let pid = self.get::<Details>(&format!("/containers/{id}/json"), deadline).ok()?.state.pid;
        let mut labels = labels.unwrap_or_default();
        labels.retain(|key, _| key.starts_with("rmachine.") || key.starts_with("com.docker.swarm."));
        Some(Container { cgroup: cgroup_of(&id, pid)?, id, name, pid, labels })
    }

    fn get<T: DeserializeOwned>(&self, path: &str, deadline: Instant) -> io::Result<T> {
        let left = deadline.checked_duration_since(Instant::now()).ok_or(io::ErrorKind::TimedOut)?;
        let stream = UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(left))?;
        Ok(serde_json::from_slice(&blocking_get(stream, "engine", path, MAX_RESPONSE)?)?)
    }
}

/// Returns the cgroup that is named after the container. The container's first process, `pid`, may have moved to a
/// descendant of that cgroup.
fn cgroup_of(id: &str, pid: u32) -> Option<Cgroup> {
    let text = procfs::read(format!("/proc/{pid}/cgroup"))?;
    let (parent, rest) = text.lines().find_map(|line| line.splitn(3, ':').nth(2)?.split_once(id))?;
    Some(Cgroup::at(&format!("{parent}{id}{}", rest.split('/').next()?)))
}

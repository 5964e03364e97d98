//! Knows which pods' containers run with a local PersistentVolume, so that a backup can pause them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use engine_core::{Error, Result};
use engine_node_api::volumes::{PodContainer, PodMount};
use engine_runtime::Container as Program;

use super::Daemon;

/// The directories in which kubelet has a pod's local volumes, and the parts of volumes that it mounts as `subPath`.
const KUBELET_DIRECTORIES: [&str; 2] = ["/volumes/kubernetes.io~local-volume/", "/volume-subpaths/"];
const MAX_PAUSE: &str = "rmachine.backup.max-pause";

/// The containers, by id.
#[derive(Default)]
pub(crate) struct PodVolumes(Mutex<BTreeMap<String, (PodContainer, Program)>>);

impl PodVolumes {
    fn running(&self) -> MutexGuard<'_, BTreeMap<String, (PodContainer, Program)>> {
        let mut all = self.0.lock().expect("no code panics holding it");
        all.retain(|_, (_, program)| program.is_running());
        all
    }
}

impl Daemon {
    /// Records that a pod's container runs with these paths of the host. `annotations` are those of the pod.
    pub fn note_pod_mounts<'a>(
        &self,
        program: &Program,
        host_paths: impl Iterator<Item = &'a str>,
        annotations: &BTreeMap<String, String>,
    ) {
        let mut container = PodContainer::default();
        container.id = program.id().to_owned();
        container.mounts = host_paths.filter_map(mount).collect();
        container
            .labels
            .extend(annotations.get(MAX_PAUSE).map(|value| (MAX_PAUSE.to_owned(), value.clone())));
        if !container.mounts.is_empty() {
            self.pod_volumes.running().insert(container.id.clone(), (container, program.clone()));
        }
    }

    /// Lists the pods' containers that run with a local PersistentVolume.
    pub fn pod_containers(&self) -> Vec<PodContainer> {
        let describe = |(container, program): &(PodContainer, Program)| {
            let mut container = container.clone();
            container.state = if program.is_paused() { "paused" } else { "running" }.to_owned();
            container
        };
        self.pod_volumes.running().values().map(describe).collect()
    }

    /// Freezes or thaws one of the [`Daemon::pod_containers`].
    pub async fn set_pod_container_paused(&self, id: &str, is_paused: bool) -> Result<()> {
        let program = self.pod_volumes.running().get(id).map(|(_, program)| program.clone());
        let program = program.ok_or_else(|| Error::missing(format!("no pod has the container {id}")))?;
        match if is_paused { program.pause().await } else { program.unpause().await } {
            Err(error) if program.is_running() => Err(Error::from_error(&error)),
            _ => Ok(()),
        }
    }
}

fn mount(host_path: &str) -> Option<PodMount> {
    let (_, rest) = KUBELET_DIRECTORIES.iter().find_map(|directory| host_path.split_once(directory))?;
    let mut mount = PodMount::default();
    mount.name = format!("pv/{}", rest.split('/').next()?);
    Some(mount)
}

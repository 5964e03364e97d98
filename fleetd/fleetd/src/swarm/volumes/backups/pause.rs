//! Pauses the containers that mount a volume, and makes sure that they run again.
//!
//! A file lists the containers before they are paused, so that the next fleetd resumes them if this one is killed. A
//! container that a user has paused is not in that list, and stays paused.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use engine_client::{Client, Error, Request};
use http::StatusCode;
use replace_file::Durability;
use serde::Deserialize;

use crate::swarm::Result;

const PAUSED_FILE: &str = "/var/lib/fleet/volume-backup.paused";
const ENGINE_TIMEOUT: Duration = Duration::from_secs(15);

/// A container that runs or is paused.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Container {
    pub(super) id: String,
    state: String,
    labels: Option<BTreeMap<String, String>>,
    mounts: Option<Vec<Mount>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    name: Option<String>,
    #[serde(default)]
    destination: String,
}

impl Container {
    pub(super) fn is_paused(&self) -> bool {
        self.state == "paused"
    }

    pub(super) fn label(&self, name: &str) -> Option<&str> {
        self.labels.as_ref()?.get(name).map(String::as_str)
    }

    /// Returns the name of the volume with this mount point.
    pub(super) fn volume_at(&self, path: &str) -> Option<&str> {
        self.mounts
            .iter()
            .flatten()
            .find(|mount| Path::new(&mount.destination) == Path::new(path))?
            .name
            .as_deref()
    }

    /// Returns the names of the container's volumes.
    pub(super) fn volumes(&self) -> BTreeSet<&str> {
        self.mounts.iter().flatten().filter_map(|mount| mount.name.as_deref()).collect()
    }
}

/// Lists the containers that have processes, including those of pods with a local volume.
pub(super) async fn containers(socket: &Path) -> Result<Vec<Container>> {
    let engine = Client::local(socket, ENGINE_TIMEOUT);
    let listed = engine.json::<Vec<Container>>(&Request::get("/containers/json")).await;
    let mut containers = listed.context("could not list the containers")?;
    containers.retain(|container| container.state != "restarting");
    match engine.json::<Vec<Container>>(&Request::get("/_node/pod-containers")).await {
        Err(Error::Status(StatusCode::NOT_FOUND, _)) => {}
        listed => containers.extend(listed.context("could not list the containers of pods")?),
    }
    Ok(containers)
}

/// Containers that are paused until [`Pause::end`] is called, or the value is dropped.
pub(super) struct Pause {
    /// The engine's socket, until the pause has ended.
    socket: Option<PathBuf>,
}

impl Pause {
    /// Pauses those of the containers that run. One that has just ended is skipped.
    pub(super) async fn begin(socket: &Path, containers: &[Container]) -> Result<Self> {
        let ids: Vec<&str> =
            containers.iter().filter(|it| !it.is_paused()).map(|it| it.id.as_str()).collect();
        replace_file::replace(Path::new(PAUSED_FILE), ids.join("\n"), 0o600, Durability::Unsynced)
            .with_context(|| format!("could not write {PAUSED_FILE}"))?;
        let pause = Self { socket: Some(socket.to_owned()) };
        for id in ids {
            change(socket, id, "pause").await?;
        }
        Ok(pause)
    }

    pub(super) async fn end(mut self) -> Result<()> {
        let outcome = resume(self.socket.as_deref().expect("only this method takes it")).await;
        self.socket = None;
        outcome
    }
}

impl Drop for Pause {
    /// Blocks, and uses a runtime of its own, because this may be the last thing that a stopping fleetd does.
    fn drop(&mut self) {
        let Some(socket) = self.socket.take() else { return };
        let thread = std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(resume(&socket))
        });
        if let Ok(Err(error)) = thread.join() {
            tracing::warn!(error = %format!("{error:#}"), "containers are still paused");
        }
    }
}

/// Resumes the containers that a backup has paused, if there are any.
pub(super) async fn resume(socket: &Path) -> Result<()> {
    let ids = match std::fs::read(PAUSED_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        ids => ids.with_context(|| format!("could not read {PAUSED_FILE}"))?,
    };
    let mut outcome = Ok(());
    // After a power cut, the file may contain anything, and no container is paused.
    for id in String::from_utf8_lossy(&ids).lines().filter(|id| backup_store::volumes::is_id(id)) {
        outcome = outcome.and(change(socket, id, "unpause").await);
    }
    outcome?;
    std::fs::remove_file(PAUSED_FILE).with_context(|| format!("could not delete {PAUSED_FILE}"))
}

async fn change(socket: &Path, id: &str, verb: &str) -> Result<()> {
    let engine = Client::local(socket, ENGINE_TIMEOUT);
    let mut outcome = engine.call(&Request::post(format!("/containers/{id}/{verb}"))).await;
    if matches!(outcome, Err(Error::Status(StatusCode::NOT_FOUND, _))) {
        outcome = engine.call(&Request::post(format!("/_node/pod-containers/{id}/{verb}"))).await;
    }
    match outcome {
        Ok(_) | Err(Error::Status(StatusCode::NOT_FOUND | StatusCode::CONFLICT, _)) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("could not {verb} the container {id:.12}")),
    }
}

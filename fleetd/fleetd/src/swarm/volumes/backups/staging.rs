//! Copies volumes as they are at one instant, which for their programs is like a power cut.
//!
//! The volumes are copied while their containers run. The containers are paused only while the last changes are copied.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, anyhow, bail};
use backup_core::volumes::{MAX_PAUSE_LABEL, max_pause};
use swarm_api::volumes::Volume;
use volume_copy::{CopyError, Mirror, Progress};

use super::CancelOnDrop;
use super::pause::{self, Container, Pause};
use crate::swarm::Result;

/// The name of the engine's staging directory, which has a subdirectory for each volume.
const STAGING: &str = "backups";
/// This file exists while the staging directory may have contents.
const STAGED_FILE: &str = "/var/lib/fleet/volume-backup.staged";
/// The most passes before a pause. Each copies what has changed during the one before.
const MAX_LIVE_PASSES: usize = 4;
/// A pass of this duration is short enough for a pause.
const SHORT_PASS: Duration = Duration::from_millis(300);
/// How often the containers are paused before a backup fails because its volumes kept changing.
const MAX_PAUSES: usize = 3;

/// Finished copies.
pub(super) struct Staged {
    /// The instant whose data they hold.
    pub(super) time: SystemTime,
    /// One directory for each volume, in the order of the volumes.
    pub(super) directories: Vec<PathBuf>,
}

/// Each volume's directory, and the mirror that copies it.
struct Copies(Vec<(PathBuf, Mirror)>);

impl Copies {
    /// Makes one pass over all volumes. Returns whether none of them has changed meanwhile.
    async fn update(&mut self) -> Result<bool> {
        let cancel = CancelOnDrop(Progress::default());
        let progress = cancel.0.clone();
        let mut copies = std::mem::take(&mut self.0);
        let pass = tokio::task::spawn_blocking(move || {
            let mut unsettled = 0;
            for (source, mirror) in &mut copies {
                unsettled += mirror.update_from(source, &progress)?.unsettled;
            }
            Ok::<_, CopyError>((copies, unsettled))
        });
        let (copies, unsettled) = pass.await?.context("a backup needs a copy on the volume's own disk")?;
        self.0 = copies;
        Ok(unsettled == 0)
    }

    /// Makes passes until one is short, and returns the duration of the last.
    async fn catch_up(&mut self) -> Result<Duration> {
        let mut duration = Duration::MAX;
        for _ in 0..MAX_LIVE_PASSES {
            let start = Instant::now();
            self.update().await?;
            duration = start.elapsed();
            if duration < SHORT_PASS {
                break;
            }
        }
        Ok(duration)
    }
}

/// Copies the volumes. The caller must call [`clean`] afterwards, also after a failure.
pub(super) async fn stage(socket: &Path, volumes: &[&Volume]) -> Result<Staged> {
    std::fs::write(STAGED_FILE, "").with_context(|| format!("could not write {STAGED_FILE}"))?;
    let root = swarm_agent::volumes::staging_directory(socket, STAGING).await?;
    let mut copies = Copies(Vec::new());
    let mut directories = Vec::new();
    for volume in volumes {
        let directory = root.join(&volume.id);
        std::fs::create_dir_all(&directory)
            .with_context(|| format!("could not create {}", directory.display()))?;
        copies.0.push((swarm_agent::volumes::data_directory(socket, volume).await?, Mirror::new(&directory)));
        directories.push(directory);
    }
    for _ in 0..MAX_PAUSES {
        let expected_pause = copies.catch_up().await?;
        if let Some(time) = copy_while_paused(socket, volumes, &mut copies, expected_pause).await? {
            for volume in volumes {
                // A transfer may have replaced the directory during the copy.
                swarm_agent::volumes::data_directory(socket, volume).await?;
            }
            return Ok(Staged { time, directories });
        }
    }
    bail!("its containers keep restarting, or a program that does not mount the volume writes to it")
}

/// Makes a pass while the volumes' containers are paused. Returns its time, or `None` if something has disturbed it.
async fn copy_while_paused(
    socket: &Path,
    volumes: &[&Volume],
    copies: &mut Copies,
    expected: Duration,
) -> Result<Option<SystemTime>> {
    let before = users(socket, volumes).await?;
    let limit = max_pause(before.iter().map(|it| it.label(MAX_PAUSE_LABEL))).map_err(anyhow::Error::msg)?;
    let too_long = || {
        anyhow!(
            "its changes cannot be copied within a pause of {}; allow a longer one with the container label \
             {MAX_PAUSE_LABEL}",
            go_duration::format(limit)
        )
    };
    // A pause that cannot succeed would be repeated with each retry. The pass is faster while nothing writes.
    if expected > limit.saturating_mul(2) {
        return Err(too_long());
    }
    let start = Instant::now();
    let pause = Pause::begin(socket, &before).await?;
    let time = SystemTime::now();
    let copy = async {
        let is_settled = copies.update().await?;
        let after = users(socket, volumes).await?;
        anyhow::Ok(is_settled && after.iter().all(Container::is_paused) && ids(&after) == ids(&before))
    };
    let outcome = tokio::time::timeout(limit.saturating_sub(start.elapsed()), copy).await;
    pause.end().await?;
    tracing::info!(containers = before.len(), duration = ?start.elapsed(), "containers were paused for a backup");
    Ok(outcome.map_err(|_| too_long())??.then_some(time))
}

async fn users(socket: &Path, volumes: &[&Volume]) -> Result<Vec<Container>> {
    let mut containers = pause::containers(socket).await?;
    containers.retain(|it| volumes.iter().any(|volume| it.volumes().contains(volume.name.as_str())));
    Ok(containers)
}

fn ids(containers: &[Container]) -> BTreeSet<&str> {
    containers.iter().map(|container| container.id.as_str()).collect()
}

/// Deletes the copies, if there are any. This fails if a cancelled pass still writes, and then succeeds when repeated.
pub(super) async fn clean(socket: &Path) -> Result<()> {
    if !Path::new(STAGED_FILE).exists() {
        return Ok(());
    }
    let root = swarm_agent::volumes::staging_directory(socket, STAGING).await?;
    match tokio::fs::remove_dir_all(&root).await {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("could not delete {}", root.display()))
        }
        _ => std::fs::remove_file(STAGED_FILE).with_context(|| format!("could not delete {STAGED_FILE}")),
    }
}

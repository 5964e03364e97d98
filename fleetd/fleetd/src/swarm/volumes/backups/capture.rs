//! Backs up volumes as they are at one instant, which for their programs is like a power cut.
//!
//! The changes since the last backup are uploaded while the containers run. If such a pass finds no change, it has seen
//! one instant. Otherwise the containers are paused for a last pass, which keeps its few new chunks on the local disk, so
//! that the pause does not depend on the network.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{anyhow, bail};
use backup_core::volumes::{MAX_PAUSE_LABEL, PassCost, max_pause, needs_another_pass};
use restic_format::{Pass, Snapshot, Writer};
use swarm_agent::volumes::staging_directory;
use swarm_api::volumes::Volume;
use tokio::sync::oneshot;
use volume_copy::Progress;

use super::calls::Access;
use super::pause::{self, Container, Pause};
use super::storage::failed;
use crate::swarm::volumes::data::Directory;
use crate::swarm::{Node, Result};

/// The name of the engine's staging directory. The files in it have no names, so nothing is left to clean up.
const STAGING: &str = "backups";
/// How often the containers are paused before a backup fails because its volumes kept changing.
const MAX_PAUSES: usize = 3;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

enum Order {
    /// Makes a pass, which stages its chunks in this directory, or else uploads them.
    Pass(Option<PathBuf>, oneshot::Sender<Pass>),
    Finish(SystemTime),
}

/// One volume's backup, which a thread performs. Dropping it cancels the backup.
pub(super) struct Draft<'a> {
    orders: mpsc::Sender<Order>,
    work: Pin<Box<dyn Future<Output = Result<Snapshot>> + Send + 'a>>,
}

impl<'a> Draft<'a> {
    fn new(node: &'a Arc<Node>, access: &'a Access, directory: Directory) -> Self {
        let (orders, queue) = mpsc::channel();
        let name = access.writer.clone();
        let work = async move {
            let progress = Progress::default();
            let work = node.with_repository(access, &progress, move |repository, bridge| {
                obey(&Writer::new(repository, &name, &|| bridge.check()), directory.path(), &queue)
            });
            work.await
        };
        Self { orders, work: Box::pin(work) }
    }

    async fn pass(&mut self, staging: Option<&Path>) -> Result<Pass> {
        let (sender, pass) = oneshot::channel();
        // If the thread has ended, `work` has the reason.
        let _ = self.orders.send(Order::Pass(staging.map(Path::to_owned), sender));
        tokio::select! {
            Ok(pass) = pass => Ok(pass),
            outcome = &mut self.work => outcome.and(Err(anyhow!("the backup has ended early"))),
        }
    }

    /// Uploads the rest, and stores the snapshot.
    pub(super) async fn finish(self, time: SystemTime) -> Result<Snapshot> {
        // If the thread has ended, `work` has the reason.
        let _ = self.orders.send(Order::Finish(time));
        self.work.await
    }
}

fn obey(
    writer: &Writer<'_>,
    directory: &Path,
    orders: &mpsc::Receiver<Order>,
) -> restic_format::Result<Snapshot> {
    let mut draft = writer.begin(directory)?;
    loop {
        match orders.recv_timeout(KEEP_ALIVE_INTERVAL) {
            Ok(Order::Pass(staging, reply)) => {
                let pass = match staging {
                    Some(staging) => draft.stage_changes(&staging)?,
                    None => draft.upload_changes()?,
                };
                // If nothing waits for the reply, the next round ends the backup.
                let _ = reply.send(pass);
            }
            Ok(Order::Finish(time)) => return draft.finish(time.into(), Vec::new()),
            Err(RecvTimeoutError::Timeout) => draft.keep_alive()?,
            Err(RecvTimeoutError::Disconnected) => return Err(failed(anyhow!("it was cancelled"))),
        }
    }
}

/// The backups of volumes that must hold the same instant.
struct Capture<'a> {
    socket: PathBuf,
    group: &'a [(Volume, Access)],
    drafts: Vec<Draft<'a>>,
}

/// Returns an instant, and for each volume a backup that has its data of that instant and only needs to be finished.
pub(super) async fn capture<'a>(
    node: &'a Arc<Node>,
    group: &'a [(Volume, Access)],
) -> Result<(SystemTime, Vec<Draft<'a>>)> {
    let mut capture = Capture { socket: node.membership.engine_socket(), group, drafts: Vec::new() };
    for (volume, access) in group {
        capture.drafts.push(Draft::new(node, access, node.open_volume(volume).await?));
    }
    for _ in 0..MAX_PAUSES {
        if let Some(time) = capture.attempt().await? {
            for (volume, _) in group {
                // A transfer may have replaced the directory meanwhile.
                node.open_volume(volume).await?;
            }
            return Ok((time, capture.drafts));
        }
    }
    bail!("its containers keep restarting, or a program that does not mount the volume writes to it")
}

impl Capture<'_> {
    /// Makes passes until one has seen an instant, and returns that. Returns `None` if something has disturbed the last.
    async fn attempt(&mut self) -> Result<Option<SystemTime>> {
        let mut costs = Vec::new();
        loop {
            let time = SystemTime::now();
            let start = Instant::now();
            let pass = self.pass(None).await?;
            if pass.changes == 0 && pass.unsettled == 0 {
                return Ok(Some(time));
            }
            costs.push(PassCost::new(pass.changes, pass.read_bytes, start.elapsed()));
            if !needs_another_pass(&costs) {
                return self.last_pass(pass.reading_time).await;
            }
        }
    }

    async fn last_pass(&mut self, expected: Duration) -> Result<Option<SystemTime>> {
        let users = self.users().await?;
        if users.iter().all(Container::is_paused) {
            return self.undisturbed_pass(&users, None).await;
        }
        let limit =
            max_pause(users.iter().map(|it| it.label(MAX_PAUSE_LABEL))).map_err(anyhow::Error::msg)?;
        let too_long = || {
            anyhow!(
                "its changes cannot be read within a pause of {}; allow a longer one with the container label \
                 {MAX_PAUSE_LABEL}",
                go_duration::format(limit)
            )
        };
        // A pause that cannot succeed would be repeated with each retry. The pass is faster while nothing writes.
        if expected > limit.saturating_mul(2) {
            return Err(too_long());
        }
        let staging = staging_directory(&self.socket, STAGING).await?;
        let start = Instant::now();
        let pause = Pause::begin(&self.socket, &users).await?;
        let pass = self.undisturbed_pass(&users, Some(&staging));
        let outcome = tokio::time::timeout(limit.saturating_sub(start.elapsed()), pass).await;
        pause.end().await?;
        tracing::info!(containers = users.len(), duration = ?start.elapsed(), "containers were paused for a backup");
        outcome.map_err(|_| too_long())?
    }

    /// Makes a pass while none of the `users` runs. Returns its time, or `None` if something else could write.
    async fn undisturbed_pass(
        &mut self,
        users: &[Container],
        staging: Option<&Path>,
    ) -> Result<Option<SystemTime>> {
        let time = SystemTime::now();
        let is_settled = self.pass(staging).await?.unsettled == 0;
        let after = self.users().await?;
        Ok((is_settled && after.iter().all(Container::is_paused) && ids(&after) == ids(users))
            .then_some(time))
    }

    /// Makes one pass over all volumes.
    async fn pass(&mut self, staging: Option<&Path>) -> Result<Pass> {
        let mut total = Pass::default();
        for draft in &mut self.drafts {
            total += draft.pass(staging).await?;
        }
        Ok(total)
    }

    async fn users(&mut self) -> Result<Vec<Container>> {
        let mut containers = pause::containers(&self.socket).await?;
        containers
            .retain(|it| self.group.iter().any(|(volume, _)| it.volumes().contains(volume.name.as_str())));
        Ok(containers)
    }
}

fn ids(containers: &[Container]) -> BTreeSet<&str> {
    containers.iter().map(|container| container.id.as_str()).collect()
}

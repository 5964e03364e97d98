//! Serves an administrator's routes for the backups of volumes, on a manager. `fleet-client` describes them.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use backup_core::{Bucket, Settings};
use backup_store::s3::S3;
use backup_store::volumes;
use bytes::Bytes;
use http::Method;
use restic_format::Repository;
use serde::Deserialize;
use serde_json::json;
use swarm_api::Timestamp;
use swarm_api::volumes::{Backup, SavedVolume};

use super::bucket::{directly, objects, uploading};
use super::calls::Call;
use super::gateway::readable;
use super::storage::Bridge;
use super::{backup_of, refusal};
use crate::api::reply::{self, Reply};
use crate::backups::settings;
use crate::swarm::error::{self, status};
use crate::swarm::{Node, Result};

/// The time limit for the bucket, which is shorter than rmachine's for the response.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for reading all trees of a backup.
const CHECK_TIMEOUT: Duration = Duration::from_secs(280);

#[derive(Deserialize)]
struct NewPassword {
    password: String,
}

impl Node {
    /// Answers a request. `path` has the segments below fleet's base path.
    pub(crate) async fn answer_about_backups(&self, method: &Method, path: &[&str], body: Bytes) -> Reply {
        Box::pin(self.route_backups(method, path, body)).await.unwrap_or_else(error::to_peer)
    }

    async fn route_backups(&self, method: &Method, path: &[&str], body: Bytes) -> Result<Reply> {
        self.prepare().await?;
        let settings = settings(&self.membership.api).await?;
        if let ("POST", ["volumes", id, "backup"]) = (method.as_str(), path) {
            return Ok(reply::json(&json!({ "time": self.start_backup(&settings, id).await? })));
        }
        let bucket = readable(&settings)?;
        match (method.as_str(), path) {
            ("GET", ["volume-backups"]) => {
                Ok(reply::json(&within(bucket, self.saved_volumes(bucket)).await?))
            }
            ("GET", ["volumes", id, "backups"]) => {
                Ok(reply::json(&within(bucket, self.backups_of(bucket, id)).await?))
            }
            ("GET", ["volumes", id, "checked-backup"]) => {
                Ok(reply::json(&limited(CHECK_TIMEOUT, bucket, self.checked_backup(bucket, id)).await?))
            }
            ("GET", ["volumes", id, "backup-password"]) => {
                let encrypted = within(bucket, objects(bucket, id)?.encrypted_password()).await?;
                let encrypted =
                    encrypted.ok_or_else(|| refusal(format!("{} has no backup of it", bucket.location)))?;
                Ok(reply::json(&json!({ "encrypted": encrypted })))
            }
            ("PUT", ["volumes", id, "backup-password"]) => {
                // serde's message could quote the password.
                let new = serde_json::from_slice::<NewPassword>(&body);
                let new = new.map_err(|_| status(400, r#"the body must have the form {"password": "…"}"#))?;
                within(bucket, self.import_password(bucket, id, new.password)).await?;
                Ok(reply::json(&json!({})))
            }
            _ => Err(status(405, "method not supported against this resource")),
        }
    }

    async fn start_backup(&self, settings: &Settings, id: &str) -> Result<Timestamp> {
        uploading(settings)?;
        let volume = self.volume_record(id).await?;
        let volume =
            volume.ok_or_else(|| refusal(format!("the cluster has no volume with the id {id:.80}")))?;
        if volume.machine == self.machine() {
            return self.request_backup(id).await;
        }
        let call = async {
            let machine =
                self.membership.api.registry.machine(&volume.machine).await?.context("it is down")?;
            let start = Call::Start { volume: id.to_owned() };
            self.call_node(machine.api.trim_start_matches("https://"), &start, Bytes::new()).await
        };
        let failed =
            |error| refusal(format!("{} cannot back up {}: {error:#}", volume.hostname, volume.name));
        Ok(serde_json::from_slice(&call.await.map_err(failed)?)?)
    }

    async fn saved_volumes(&self, bucket: &Bucket) -> Result<Vec<SavedVolume>> {
        let passwords = self.passwords().await?;
        let describe = |entry: volumes::Entry| {
            let mut saved = SavedVolume::default();
            saved.is_locked = !passwords.candidates(&entry.volume.id).iter().any(|it| entry.has_password(it));
            saved.volume = entry.volume;
            saved
        };
        Ok(volumes::list(&S3::new(bucket)?).await?.into_iter().map(describe).collect())
    }

    async fn backups_of(&self, bucket: &Bucket, id: &str) -> Result<Vec<Backup>> {
        let Some(password) = self.working_password(bucket, id).await? else { return Ok(Vec::new()) };
        let list =
            move |bridge: &Bridge| Repository::open(bridge, &password)?.map(|it| it.snapshots()).transpose();
        Ok(directly(bucket, id, list).await?.iter().flatten().map(backup_of).collect())
    }

    /// Returns a volume's newest backup, after checking that its trees can be read and that all its packs exist.
    async fn checked_backup(&self, bucket: &Bucket, id: &str) -> Result<Option<Backup>> {
        // A bucket that does not answer must not cost the long time limit.
        let Some(password) = within(bucket, self.working_password(bucket, id)).await? else {
            return Ok(None);
        };
        let check = move |bridge: &Bridge| {
            let Some(repository) = Repository::open(bridge, &password)? else { return Ok(None) };
            let Some(newest) = repository.snapshots()?.pop() else { return Ok(None) };
            repository.check_snapshot(&newest).map(|()| Some(backup_of(&newest)))
        };
        directly(bucket, id, check).await
    }
}

/// Waits for work in the bucket. Its failure is a refusal, since a client that tried each manager would only wait longer.
async fn within<T>(bucket: &Bucket, work: impl Future<Output = Result<T>>) -> Result<T> {
    limited(BUCKET_TIMEOUT, bucket, work).await
}

async fn limited<T>(limit: Duration, bucket: &Bucket, work: impl Future<Output = Result<T>>) -> Result<T> {
    let outcome = tokio::time::timeout(limit, work).await;
    ensure!(outcome.is_ok(), refusal(format!("{} does not answer in time", bucket.location)));
    outcome?.map_err(|error| {
        if error.is::<swarm_api::ApiError>() {
            error
        } else {
            refusal(format!("{}: {error:#}", bucket.location))
        }
    })
}

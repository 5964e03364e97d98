//! Uploads backups while this manager is the leader. A new leader works out from the bucket's contents when the next
//! upload is due.

use std::io::ErrorKind;

use anyhow::{Context as _, Result};
use backup_core::names::{self, Backup};
use backup_core::schedule::Schedule;
use backup_core::{Location, Settings, UPLOADER_KEY, Upload, retention};
use backup_store::archive::Keys;
use backup_store::s3::S3;
use backup_store::{directory, encryption};
use kube_core::state::Cluster as Kubernetes;
use kube_core::{Installation, layout};
use kv_client::{Txn, compare, op};
use swarm_node::cluster::Cluster;
use swarm_node::record::Record;

use super::{Backups, now};
use crate::api::Api;

impl Backups {
    pub(super) async fn upload_if_due(&self, api: &Api, settings: &Settings, is_requested: bool) {
        let Some(upload) = &settings.upload else { return };
        // The next pass tries again.
        let Ok(leader) = api.registry.leader().await else { return };
        if leader.as_ref() != Some(&api.machine) {
            self.state().bucket = None;
            return;
        }
        self.state().owes_upload |= is_requested;
        let is_due = self.bucket(|schedule| schedule.poll(settings.every, now(), self.uptime()));
        if !is_due && !is_requested {
            return;
        }
        let outcome = self.upload(api, settings, upload).await.map_err(|error| format!("{error:#}"));
        if let Err(error) = &outcome {
            tracing::warn!(%error, "upload of a backup failed");
        }
        self.bucket(|schedule| schedule.finish(outcome, self.uptime()));
    }

    async fn upload(&self, api: &Api, settings: &Settings, upload: &Upload) -> Result<()> {
        let s3 = S3::new(&upload.bucket)?;
        let record = record(api).await?;
        // `keys` fails in the middle of a restore, while the store still holds the original cluster's uploader id.
        let keys = keys(api, &record)?;
        let uploader = uploader(api).await?;
        let mut backups = s3.list().await?;
        check_owner(&backups, &record, &upload.bucket.location)?;
        let abandoned = abandoned(&backups, &record, &uploader, settings.keep);
        backups.retain(|backup| backup.uploader() == Some(uploader.as_str()));
        let time = now();
        self.bucket(|schedule| schedule.found(backups.iter().map(|backup| backup.time), time));
        // A new leader can tell that the upload is overdue only after it has listed the bucket.
        self.bucket(|schedule| schedule.poll(settings.every, time, self.uptime()));
        let is_owed = self.state().owes_upload;
        if is_owed || self.bucket(|schedule| schedule.is_due(settings.every, time)) {
            let archive = directory::pack(api.registry.client(), keys, upload.recipient.clone()).await?;
            let later = self::record(api).await?;
            let is_unchanged = later.swarm.id == record.swarm.id && later.roots() == record.roots();
            anyhow::ensure!(is_unchanged, "the cluster was restored or got a new CA meanwhile");
            let newest = names::object(time, &record.swarm.id, &uploader);
            s3.put(&newest, archive).await?;
            tracing::info!(name = %newest, "backup uploaded");
            self.state().owes_upload = false;
            self.bucket(|schedule| schedule.found([time], time));
            self.state().unpruned = Some(newest);
        }
        let unpruned = self.state().unpruned.clone();
        if let Some(newest) = unpruned {
            for old in
                retention::expired(&backups, &newest, settings.keep, u64::MAX).into_iter().chain(&abandoned)
            {
                s3.delete(&old.name).await.context("the backup was uploaded, but an old one stays")?;
            }
            self.state().unpruned = None;
        }
        if let (true, Some(node)) = (upload.volumes, api.node()) {
            let oldest = backups.first().map_or(time, |backup| backup.time);
            Box::pin(node.save_images(upload, &uploader, oldest)).await?;
        }
        Ok(())
    }

    fn bucket<T>(&self, change: impl FnOnce(&mut Schedule) -> T) -> T {
        change(self.state().bucket.get_or_insert_default())
    }
}

/// Returns the uploads of lost clusters that this cluster, which was restored from them, may delete.
fn abandoned(backups: &[Backup], record: &Record, own: &str, keep: usize) -> Vec<Backup> {
    let related =
        Vec::from_iter(backups.iter().filter(|backup| backup.swarm() == Some(record.swarm.id.as_str())));
    let times =
        Vec::from_iter(related.iter().map(|backup| (backup.uploader().unwrap_or_default(), backup.time)));
    retention::abandoned(&times, own, keep).into_iter().map(|position| related[position].clone()).collect()
}

/// Checks that this manager can upload. Returns a warning if the location belongs to another cluster.
pub(crate) async fn probe(api: &Api, upload: &Upload) -> Result<Option<String>> {
    encryption::check_recipient(&upload.recipient)?;
    let s3 = S3::new(&upload.bucket)?;
    let backups = s3.list().await?;
    s3.probe().await?;
    Ok(check_owner(&backups, &record(api).await?, &upload.bucket.location)
        .err()
        .map(|error| error.to_string()))
}

/// Fails if the location belongs to another cluster, whose volumes must not get empty namesakes.
pub(crate) async fn require_own_location(api: &Api, upload: &Upload) -> Result<()> {
    check_owner(&S3::new(&upload.bucket)?.list().await?, &record(api).await?, &upload.bucket.location)
}

fn check_owner(backups: &[Backup], record: &Record, location: &Location) -> Result<()> {
    anyhow::ensure!(
        backups.is_empty() || backups.iter().any(|backup| backup.swarm() == Some(record.swarm.id.as_str())),
        "the backups there are of another cluster; continue that one with \
         `rmachine cluster restore --cluster NAME {location} --key FILE`, or choose another prefix"
    );
    Ok(())
}

/// Returns the cluster's uploader id, and creates it if necessary.
pub(crate) async fn uploader(api: &Api) -> Result<String> {
    let client = api.registry.client();
    let create = op::put(UPLOADER_KEY, format!("{:.8}", swarm_node::new_id()));
    client.txn(Txn::new().when([compare::absent(UPLOADER_KEY)]).then([create])).await?;
    let stored = client.get(UPLOADER_KEY).await?.context("the cluster was restored meanwhile")?;
    Ok(String::from_utf8_lossy(&stored.value).into_owned())
}

async fn record(api: &Api) -> Result<Record> {
    Cluster(api.registry.client().clone()).record().await?.context("the cluster is still starting")
}

fn keys(api: &Api, record: &Record) -> Result<Keys> {
    let authority = api.signer().into_authority().context("this manager does not hold the CA's key")?;
    // In the middle of a restore, this CA cannot decrypt the store's secrets yet.
    record.data_key(&authority)?;
    let mut keys = Keys::default();
    keys.authority = format!("{}\n{}", authority.pair().cert.trim_end(), authority.pair().key);
    keys.kubernetes = kubernetes().context("could not read the keys of Kubernetes")?;
    Ok(keys)
}

fn kubernetes() -> Result<Option<Vec<u8>>> {
    let cluster: Kubernetes = match std::fs::read(format!("{}/settings.json", layout::DIRECTORY)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    let secrets = std::fs::read(layout::private("secrets.json"))?;
    // serde's message could quote a key.
    let secrets = serde_json::from_slice(&secrets).ok().context("they are damaged")?;
    Ok(Some(serde_json::to_vec(&Installation { settings: cluster.settings, secrets })?))
}

//! Serves the calls for backups. Each call is checked against records from a quorum, so a machine that has lost a
//! volume cannot write to its repository beside the new holder.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use backup_core::{Bucket, Settings, Upload};
use backup_store::volumes::Objects;
use bytes::Bytes;
use fleet_join::MemberRole;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as _, Incoming};
use restic_format::MAX_OBJECT;
use serde::Serialize;
use swarm_api::volumes::{Phase, Transfer, Volume};

use super::bucket::{NO_BUCKET, objects, place, uploading};
use super::calls::{Access, Action, BUCKET_TIMEOUT, Call, IN_USE, NO_OBJECT, Plan};
use super::refusal;
use crate::api::reply::{Reply, with_body};
use crate::backups::{settings, upload};
use crate::swarm::error::{self, status};
use crate::swarm::socket::NOT_A_MANAGER;
use crate::swarm::{Node, Result};

type Records = BTreeMap<String, Volume>;

impl Node {
    /// Answers a call from another machine that is still a member.
    pub(crate) async fn answer_backup_call(
        &self,
        caller: &str,
        role: MemberRole,
        request: Request<Incoming>,
    ) -> Reply {
        match Box::pin(self.read_and_serve(caller, role, request)).await {
            Ok(bytes) => with_body(StatusCode::OK, "application/octet-stream", Full::new(bytes).boxed()),
            Err(failure) => error::to_peer(failure),
        }
    }

    async fn read_and_serve(
        &self,
        caller: &str,
        role: MemberRole,
        request: Request<Incoming>,
    ) -> Result<Bytes> {
        let call = serde_json::from_str(&crate::api::query(&request, "call").concat());
        let call = call.map_err(|error| status(400, format!("the call is not valid: {error}")))?;
        if let Call::Start { volume } = &call {
            let is_manager = role == MemberRole::Manager && self.membership.is_still_manager(caller).await;
            ensure!(is_manager, status(403, format!("machine {caller} may not do that")));
            return json(&self.request_backup(volume).await?);
        }
        ensure!(self.is_manager(), status(503, NOT_A_MANAGER));
        let body = request.into_body();
        let size = body.size_hint().exact().filter(|size| *size <= MAX_OBJECT as u64);
        let size = size.ok_or_else(|| refusal("the object is too large"))? as u32;
        let serve = async {
            // A call without a body must not queue behind uploads.
            let _memory = match size {
                0 => None,
                _ => Some(self.volume_backups.upload_memory.acquire_many(size).await?),
            };
            let body = Limited::new(body, MAX_OBJECT).collect().await.map_err(anyhow::Error::from_boxed)?;
            self.serve_call(caller, call, body.to_bytes()).await
        };
        tokio::time::timeout(BUCKET_TIMEOUT, serve).await.context("the bucket is too slow")?
    }

    /// Serves a call as a manager. `caller` may be this machine.
    pub(super) async fn serve_call(&self, caller: &str, call: Call, body: Bytes) -> Result<Bytes> {
        self.prepare().await?;
        let settings = settings(&self.membership.api).await?;
        match call {
            Call::Plan => json(&uploading(&settings).ok().map(|upload| plan(&settings, upload))),
            Call::OpenForBackup { volume, generation } => {
                let record = self.held_by(caller, &volume).await?;
                ensure!(
                    record.generation == generation,
                    refusal("the volume was moved or restored meanwhile")
                );
                let recipes = self
                    .recipes_for(&record)
                    .await?
                    .into_iter()
                    .collect::<Result<_, _>>()
                    .map_err(refusal)?;
                let upload = uploading(&settings)?;
                upload::require_own_location(&self.membership.api, upload).await?;
                let password = self.prepare_repository(upload, &volume).await?;
                let writer = format!("rmachine-{}", upload::uploader(&self.membership.api).await?);
                json(&Access { volume, place: place(&upload.bucket), password, writer, recipes })
            }
            Call::OpenForRestore { volume } => {
                let records = self.volume_records().await?;
                ensure!(is_restoring(&records, &volume, Some(caller)), not_yours(caller));
                // Labels that have become invalid must not prevent a restore, since a dump has its own recipe.
                let recipes = match records.get(&volume) {
                    Some(record) => self.recipes_for(record).await?.into_iter().flatten().collect(),
                    None => Vec::new(),
                };
                let bucket = readable(&settings)?;
                let password = self.working_password(bucket, &volume).await?;
                let password =
                    password.ok_or_else(|| refusal(format!("{} has no backup of it", bucket.location)))?;
                json(&Access { volume, place: place(bucket), password, writer: String::new(), recipes })
            }
            Call::FindImage { image, architecture } => match settings.readable_bucket() {
                Some(_) => json(&self.build_for(&image, &architecture).await?),
                None => json(&()),
            },
            Call::OpenImages => {
                let bucket = readable(&settings)?;
                let volume = self.image_repository().await?;
                let password = self.working_password(bucket, &volume).await?;
                json(&password.map(|password| Access {
                    volume,
                    place: place(bucket),
                    password,
                    writer: String::new(),
                    recipes: Vec::new(),
                }))
            }
            Call::Finish { volume, place, backup } => {
                let mut record = self.held_by(caller, &volume).await?;
                let bucket = at(&uploading(&settings)?.bucket, &place)?;
                let password = self.working_password(bucket, &volume).await?;
                let password = password.ok_or_else(|| refusal("the bucket has lost the volume's backups"))?;
                record.last_backup = Some(backup);
                record.transfer = None;
                objects(bucket, &volume)?.save_entry(record, &password).await?;
                json(&())
            }
            Call::Object { volume, place, action } => {
                let bucket = self.permit(caller, &settings, &volume, &action).await?;
                perform(&objects(at(bucket, &place)?, &volume)?, action, body).await
            }
            Call::Start { .. } => Err(refusal("only the volume's machine starts a backup")),
        }
    }

    /// Checks that `caller` may perform `action` in a volume's repository, and returns the bucket for it.
    async fn permit<'a>(
        &self,
        caller: &str,
        settings: &'a Settings,
        id: &str,
        action: &Action,
    ) -> Result<&'a Bucket> {
        let is_holder = self.volume_record(id).await?.is_some_and(|volume| volume.machine == caller);
        if matches!(action, Action::List(_) | Action::Read(..))
            && !is_holder
            && id == self.image_repository().await?
        {
            return readable(settings);
        }
        // Most calls need only one record.
        let records = match action {
            Action::Write(_) => Records::new(),
            Action::List(_) | Action::Read(..) if is_holder => Records::new(),
            _ => self.volume_records().await?,
        };
        judge(&records, id, caller, is_holder, action)?;
        match action {
            Action::List(_) | Action::Read(..) => readable(settings),
            Action::Write(_) | Action::Delete(_) => Ok(&uploading(settings)?.bucket),
        }
    }

    async fn held_by(&self, caller: &str, id: &str) -> Result<Volume> {
        self.volume_record(id)
            .await?
            .filter(|volume| volume.machine == caller)
            .ok_or_else(|| not_yours(caller))
    }
}

/// Decides whether a machine may perform `action` in the repository of the volume `id`.
fn judge(records: &Records, id: &str, caller: &str, is_holder: bool, action: &Action) -> Result<()> {
    let path = match action {
        Action::List(_) | Action::Read(..) => {
            ensure!(is_holder || is_restoring(records, id, Some(caller)), not_yours(caller));
            return Ok(());
        }
        Action::Write(path) | Action::Delete(path) => path,
    };
    ensure!(is_holder, not_yours(caller));
    let directory = path.split_once('/').map(|(directory, _)| directory);
    let is_changeable = matches!(directory, Some("data" | "index" | "snapshots" | "locks"));
    ensure!(is_changeable, refusal("only a manager may change a repository's keys"));
    if matches!(action, Action::Delete(_)) && directory != Some("locks") {
        let is_in_use =
            is_restoring(records, id, None) || records.get(id).and_then(active_transfer).is_some();
        ensure!(!is_in_use, status(IN_USE, "nothing is deleted during a move or a restore"));
    }
    Ok(())
}

/// Returns whether a machine is restoring a backup of the volume `id`. Without `machine`, any machine counts.
fn is_restoring(records: &Records, id: &str, machine: Option<&str>) -> bool {
    records.values().filter_map(active_transfer).any(|transfer| {
        transfer.backup.as_ref().is_some_and(|source| source.volume_id == id)
            && machine.is_none_or(|machine| transfer.to == machine)
    })
}

fn active_transfer(volume: &Volume) -> Option<&Transfer> {
    volume.transfer.as_ref().filter(|transfer| transfer.phase != Phase::Failed)
}

/// Performs an action in the bucket.
pub(super) async fn perform(objects: &Objects, action: Action, body: Bytes) -> Result<Bytes> {
    match action {
        Action::List(directory) => json(&objects.list(&directory).await?),
        Action::Read(path, range) => {
            let bytes = objects.read(&path, range, MAX_OBJECT).await?;
            bytes.map(Bytes::from).ok_or_else(|| status(NO_OBJECT, format!("there is no object {path}")))
        }
        Action::Write(path) => objects.write(&path, body).await.map(|()| Bytes::new()),
        Action::Delete(path) => objects.delete(&path).await.map(|()| Bytes::new()),
    }
}

fn plan(settings: &Settings, upload: &Upload) -> Plan {
    let location = upload.bucket.location.to_string();
    Plan { every: settings.every, keep: settings.keep, location, place: place(&upload.bucket) }
}

pub(super) fn readable(settings: &Settings) -> Result<&Bucket> {
    settings.readable_bucket().ok_or_else(|| refusal(NO_BUCKET))
}

/// Returns `bucket` if it is the one with which the caller has begun.
fn at<'a>(bucket: &'a Bucket, expected: &str) -> Result<&'a Bucket> {
    ensure!(place(bucket) == expected, refusal("the cluster got another bucket meanwhile"));
    Ok(bucket)
}

fn not_yours(caller: &str) -> anyhow::Error {
    refusal(format!("machine {caller} neither holds nor receives this volume"))
}

fn json(value: &impl Serialize) -> Result<Bytes> {
    Ok(serde_json::to_vec(value)?.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the statuses that a machine gets for the volume `v`, which the machine `holder` has.
    fn statuses(records: serde_json::Value, caller: &str) -> [u16; 5] {
        let records: Records = serde_json::from_value(records).unwrap();
        let actions = [
            Action::Read("config".into(), None),
            Action::Write("index/1".into()),
            Action::Write("keys/1".into()),
            Action::Delete("data/11/11".into()),
            Action::Delete("locks/1".into()),
        ];
        actions.map(|action| {
            judge(&records, "v", caller, caller == "holder", &action)
                .map_or_else(|it| error::classify(it).status, |()| 200)
        })
    }

    #[test]
    fn only_the_holder_writes_and_nothing_is_deleted_while_a_restore_reads() {
        let restore = |source: &str, phase: &str| json!({"copy": {"transfer": {"to": "receiver", "phase": phase, "backup": {"volume_id": source}}}});
        assert_eq!(statuses(restore("v", "copying"), "holder"), [200, 200, 422, 423, 200]);
        assert_eq!(statuses(restore("v", "copying"), "receiver"), [200, 422, 422, 422, 422]);
        assert_eq!(statuses(restore("v", "copying"), "other"), [422; 5]);
        for records in [restore("v", "failed"), restore("another", "copying")] {
            assert_eq!(statuses(records.clone(), "holder"), [200, 200, 422, 200, 200]);
            assert_eq!(statuses(records, "receiver"), [422; 5]);
        }
        let moving = json!({"v": {"transfer": {"to": "receiver"}}});
        assert_eq!(statuses(moving.clone(), "holder"), [200, 200, 422, 423, 200]);
        assert_eq!(statuses(moving, "receiver"), [422; 5]);
    }
}

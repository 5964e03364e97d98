//! Handles the keys of uploaded backups. A rotation cannot create them: the provider issues the bucket's access key, and
//! only its owner has `backup.key`. It takes a new recipient, and leaves marks for whatever stays.
//!
//! The settings are changed in the store itself. A manager would first try the access key, which may be revoked already.

use anyhow::{Context as _, ensure};
use backup_core::{SETTINGS_KEY, Settings};
use kv_client::{Txn, compare, op};
use machine_control::failure::Failure;
use swarm_node::cluster::Cluster as Swarm;
use swarm_node::exposed::{BUCKET_KEY, RECIPIENT};

use super::exposed::former_recipient_key;
use super::{Rotation, exposed};
use crate::backups;
use crate::kv::Kv;

/// Fails if the rotation has a new recipient that it cannot use.
pub(super) fn check(rotation: &Rotation<'_>) -> Result<(), Failure> {
    let Some(recipient) = rotation.recipient else { return Ok(()) };
    backup_store::encryption::check_recipient(recipient).map_err(|error| Failure::new(error.to_string()))?;
    // The store may refuse this workstation's certificate in the middle of a rotation.
    if !rotation.journal.exists() && backups::settings(rotation.context, rotation.cluster)?.upload.is_none() {
        return Err(Failure::new("the cluster uploads no backups").hint("leave out `--recipient`"));
    }
    Ok(())
}

/// Notes the keys that the uploads have before the rotation.
pub(super) fn note_keys(rotation: &Rotation<'_>) -> Result<(), Failure> {
    rotation.in_store(async |store| {
        let Some(upload) = read(&store).await?.0.upload else { return Ok(()) };
        store.client().put(BUCKET_KEY, upload.bucket.access_key_id).await?;
        // A colleague's interrupted rotation may have set the new recipient.
        if rotation.recipient != Some(upload.recipient.as_str()) {
            store.client().put(former_recipient_key(&upload.recipient), "").await?;
            store.client().put(RECIPIENT, upload.recipient).await?;
        }
        Ok(())
    })
}

/// Has later uploads encrypted for the rotation's recipient, if it has one.
pub(super) fn replace_recipient(rotation: &Rotation<'_>) -> Result<(), Failure> {
    let Some(recipient) = rotation.recipient else { return Ok(()) };
    rotation.in_store(async |store| {
        let (mut settings, revision) = read(&store).await?;
        let Some(upload) = settings.upload.as_mut().filter(|it| it.recipient != recipient) else {
            return Ok(());
        };
        recipient.clone_into(&mut upload.recipient);
        let write = op::put(SETTINGS_KEY, serde_json::to_vec(&settings)?);
        let txn = Txn::new().when([compare::modified_at(SETTINGS_KEY, revision)]).then([write]);
        ensure!(store.client().txn(txn).await?.succeeded, "the backup settings were changed meanwhile");
        Ok(())
    })
}

/// Prints the keys that are still to be replaced, as `status` does from now on.
pub(super) fn advise(rotation: &Rotation<'_>) {
    let Ok(kv) = Kv::of(rotation.context, rotation.cluster) else { return };
    for note in exposed::notes(rotation.context, rotation.cluster, &kv) {
        eprintln!("warning: {note}");
    }
}

/// Returns the settings with their revision. Damaged settings count as the default, since nothing is uploaded then.
async fn read(store: &Swarm) -> anyhow::Result<(Settings, i64)> {
    let stored = store.client().get(SETTINGS_KEY).await.context("could not read the backup settings")?;
    let pair = stored.unwrap_or_default();
    Ok((serde_json::from_slice(&pair.value).unwrap_or_default(), pair.mod_revision))
}

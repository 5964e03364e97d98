//! Writes and explains the marks of `swarm_node::exposed`. They are notes and not problems, because only the
//! administrator knows whether a key has fallen into the wrong hands.

use std::collections::BTreeMap;

use backup_core::{SETTINGS_KEY, Settings};
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_types::MachineName;
use swarm_node::exposed::{BUCKET_KEY, MANAGER, OLDER_THAN_CA, PREFIX, RECIPIENT, RECOVERY_KEY};

use crate::connection::{Connection, TIMEOUT};
use crate::keys;
use crate::kv::Kv;

/// Notes that a manager leaves without erasing its keys. A failure is printed as a warning.
pub(crate) fn note_lost_manager(context: &Context, cluster: &MachineName) {
    let store = Connection::open(context, cluster, TIMEOUT).map_err(Failure::from);
    let noted = store.and_then(|store| store.membership(async |store| store.note_former_manager().await));
    failure::warn(noted.map_err(|failure| failure.within("`status` will not remind you to rotate the keys")));
}

/// Notes that a recovery key with the present CA has been saved. A failure is printed as a warning.
pub(crate) fn note_recovery_key(context: &Context, cluster: &MachineName) {
    let Some(ca) = keys::ca_fingerprint(&context.store.cluster(cluster)) else { return };
    let store = Connection::open(context, cluster, TIMEOUT).map_err(Failure::from);
    let noted = store.and_then(|store| {
        store.membership(async |store| Ok(store.client().put(RECOVERY_KEY, ca).await.map(drop)?))
    });
    failure::warn(
        noted.map_err(|failure| failure.within("`status` will not say when this key is out of date")),
    );
}

/// Returns the key of the mark which says that uploads were encrypted for `recipient` before some rotation.
pub(super) fn former_recipient_key(recipient: &str) -> String {
    format!("{RECIPIENT}/{recipient}")
}

/// Returns whether uploads were encrypted for `recipient` before a rotation.
pub fn is_former_recipient(
    context: &Context,
    cluster: &MachineName,
    recipient: &str,
) -> Result<bool, Failure> {
    let key = former_recipient_key(recipient);
    Ok(Kv::of(context, cluster)?.get_prefix(&key)?.contains_key(key.as_bytes()))
}

/// Describes the keys that should be replaced, each with its command. Only administrators get any, and only while a
/// member of `kv` answers.
pub fn notes(context: &Context, cluster: &MachineName, kv: &Kv) -> Vec<String> {
    if !keys::is_administrator(&context.store.cluster(cluster)) {
        return Vec::new();
    }
    let marks = kv.get_prefix(PREFIX).unwrap_or_default();
    if marks.is_empty() {
        return Vec::new();
    }
    let stored = kv.get_prefix(SETTINGS_KEY).unwrap_or_default();
    let settings = stored.get(SETTINGS_KEY.as_bytes()).and_then(|json| serde_json::from_slice(json).ok());
    let ca = keys::ca_fingerprint(&context.store.cluster(cluster)).unwrap_or_default();
    describe(cluster, &marks, &settings.unwrap_or_default(), &ca)
}

/// `ca` is the fingerprint of the cluster's present CA.
fn describe(
    cluster: &MachineName,
    marks: &BTreeMap<Vec<u8>, Vec<u8>>,
    settings: &Settings,
    ca: &str,
) -> Vec<String> {
    let has = |mark: &str| marks.contains_key(mark.as_bytes());
    let is = |mark: &str, value: &str| marks.get(mark.as_bytes()).is_some_and(|it| it == value.as_bytes());
    let rotate = format!("`rmachine cluster rotate --cluster {cluster}` replaces them");
    let set = format!("rmachine cluster backups set --cluster {cluster}");
    let mut notes = Vec::new();
    if has(MANAGER) {
        notes.push(format!("a former manager may have kept the cluster's keys: {rotate}"));
    } else if has(OLDER_THAN_CA) {
        notes.push(format!(
            "keys of the cluster's secrets or of its Kubernetes are older than its CA: {rotate}"
        ));
    }
    if has(RECOVERY_KEY) && !is(RECOVERY_KEY, ca) {
        notes.push(format!(
            "the recovery key predates the last rotation, and no longer opens the cluster: \
             `rmachine cluster recovery-key --cluster {cluster} NEW-FILE` saves one that does"
        ));
    }
    let Some(upload) = &settings.upload else { return notes };
    if is(RECIPIENT, &upload.recipient) {
        notes.push(format!(
            "the key that decrypts uploaded backups predates the last rotation: \
             `{set} --recipient \"$(rmachine cluster backups keygen new.key)\"` replaces it"
        ));
    }
    if is(BUCKET_KEY, &upload.bucket.access_key_id) {
        notes.push(format!(
            "the backup bucket's access key predates the last rotation: export a new one, run `{set} --to {}`, and \
             revoke the old one at its provider",
            upload.bucket.location
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use backup_core::{Bucket, Upload};

    use super::*;

    #[test]
    fn a_note_ends_when_its_key_has_changed() {
        let notes = |marks: &[(&str, &str)], recipient, key: &str| {
            let marks =
                marks.iter().map(|(mark, value)| (mark.as_bytes().to_vec(), value.as_bytes().to_vec()));
            let bucket = Bucket::new("s3://b/p".parse().unwrap(), key.into(), "secret".into());
            let mut settings = Settings::default();
            settings.upload = Some(Upload::new(bucket, recipient).unwrap());
            describe(&"prod".parse().unwrap(), &marks.collect(), &settings, "new-ca").join("\n")
        };
        let rotated = [(RECIPIENT, "age1old"), (BUCKET_KEY, "old"), (RECOVERY_KEY, "new-ca")];
        assert!(notes(&[(RECOVERY_KEY, "old-ca")], "age1new", "new").contains("recovery-key --cluster prod"));
        assert_eq!(notes(&rotated, "age1new", "new"), "");
        assert!(notes(&rotated, "age1old", "new").contains("backups set --cluster prod --recipient"));
        assert!(notes(&rotated, "age1new", "old").contains("backups set --cluster prod --to s3://b/p"));
        for marks in [&[(MANAGER, "ca"), (OLDER_THAN_CA, "")][..], &[(OLDER_THAN_CA, "")]] {
            assert_eq!(
                notes(marks, "age1old", "old").matches("`rmachine cluster rotate --cluster prod`").count(),
                1
            );
        }
    }
}

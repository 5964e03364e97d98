//! Names the keys of uploaded backups, which a rotation cannot replace: the provider issues the bucket's access key, and
//! only its owner has `backup.key`.

use super::Rotation;
use crate::backups;

/// Prints how to replace those keys, unless the cluster is known to upload nothing.
pub(super) fn advise(rotation: &Rotation<'_>) {
    let cluster = rotation.cluster;
    if backups::settings(rotation.context, cluster).is_ok_and(|it| it.upload.is_none() && it.source.is_none())
    {
        return;
    }
    eprintln!(
        "warning: the access key of the backup bucket, which every manager has, and `backup.key` are not replaced; together, \
         they open the new keys in the next upload\n\
         hint: revoke that access key at its provider, and repeat `rmachine cluster backups set {cluster} --to …` with another"
    );
}

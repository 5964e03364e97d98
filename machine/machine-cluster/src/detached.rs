//! Tracks the machines that a recovery removed from a cluster. The user did not choose to remove them, so `cluster rm`
//! still treats them as the cluster's machines.
//!
//! Each such machine has an empty file in the cluster's `detached/`. The file is named by the machine's id, so a new
//! machine of the same name is not affected.

use std::path::PathBuf;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use uuid::Uuid;

use crate::cluster;

/// Records machines as detached, before they leave the cluster's record.
pub(crate) fn add(context: &Context, cluster: &MachineName, ids: &[Uuid]) -> Result<(), Failure> {
    let dir = directory(context, cluster);
    context.store.make_dir(&dir)?;
    Ok(ids.iter().try_for_each(|id| machine_store::write_atomic(&dir.join(id.to_string()), b"", 0o600))?)
}

/// Returns the detached machines that still exist and have not joined a cluster since.
pub fn machines(context: &Context, cluster: &MachineName) -> Result<Vec<MachineName>, Failure> {
    let mut names = context.store.names()?;
    let dir = directory(context, cluster);
    names.retain(|name| {
        let record = context.store.load(name);
        record.is_ok_and(|it| it.host_options.cluster.is_none() && dir.join(it.id.to_string()).exists())
    });
    Ok(names)
}

/// Returns the marker files with which clusters list this machine as detached.
pub(crate) fn marks(context: &Context, id: Uuid) -> Result<Vec<PathBuf>, Failure> {
    let paths =
        cluster::all(context)?.into_iter().map(|it| directory(context, &it.name).join(id.to_string()));
    Ok(paths.filter(|path| path.exists()).collect())
}

fn directory(context: &Context, cluster: &MachineName) -> PathBuf {
    context.store.cluster(cluster).join("detached")
}

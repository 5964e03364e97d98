//! Tracks a cluster's former members: the machines that a recovery or an interrupted `rm` has taken out of it. Nobody
//! chose to keep them, so `cluster rm` still treats them as the cluster's machines.
//!
//! Each such machine has an empty file in the cluster's `detached/`. The file is named by the machine's id, so a new
//! machine of the same name is not affected. For a routed cluster, the [`roster`](crate::roster) keeps these files in
//! step with the store.

use std::path::PathBuf;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use uuid::Uuid;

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

pub(crate) fn has(context: &Context, cluster: &MachineName, id: Uuid) -> bool {
    directory(context, cluster).join(id.to_string()).exists()
}

pub(crate) fn remove(context: &Context, cluster: &MachineName, id: Uuid) -> Result<(), Failure> {
    crate::leave::remove_file(directory(context, cluster).join(id.to_string()))
}

fn directory(context: &Context, cluster: &MachineName) -> PathBuf {
    context.store.cluster(cluster).join("detached")
}

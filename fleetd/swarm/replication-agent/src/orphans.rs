//! Deletes the copies whose volumes have had no record for a week.
//!
//! Such a copy stays behind on a machine that was out of the cluster while its volume was removed. But a store that was
//! replaced lacks the record too, and then the copy may be all that is left. So it is kept as long as a local volume
//! that was set aside.

use std::time::Duration;

use drbd_device::{Error, Resource, failed_to};
use error_causes::with_causes;
use replication_core::Link;

use crate::files::{self, Files};
use crate::volume::take_down;

const KEPT: Duration = Duration::from_hours(7 * 24);
const RETRY: Duration = Duration::from_mins(1);

/// Looks after the directories for which `is_known` is false. Returns when that is due again, if it is.
pub(crate) async fn sweep(is_known: impl Fn(&str) -> bool) -> Option<Duration> {
    let mut waits = Vec::new();
    let mut ids = files::stored_ids();
    ids.retain(|id| !is_known(id));
    for id in ids {
        waits.extend(expire(&id).await.unwrap_or_else(|error| {
            tracing::warn!(
                volume = id,
                error = with_causes(&error),
                "could not release a copy without a record"
            );
            Some(RETRY)
        }));
    }
    waits.into_iter().min()
}

/// Returns for how much longer the directory is kept.
async fn expire(id: &str) -> Result<Option<Duration>, Error> {
    let files = Files::of(id);
    let attachment = files.attachment();
    let copy = files.present_copy();
    if !attachment.id.is_empty() {
        // A new volume may need the device's number, but a device that serves a task or a peer must stay.
        let resource = Resource::new(id, attachment.minor);
        let device = resource.state().await?.unwrap_or_default();
        if !matches!(device.link, Link::StandAlone | Link::Connecting) {
            return Ok(Some(RETRY));
        }
        if device.is_primary {
            resource.demote().await?;
        }
        take_down(&resource, &files).await?;
    }
    if copy != 0 {
        let since = files.orphaned_since().map_err(failed_to("note that the copy has no record"))?;
        if let Some(rest) = KEPT.checked_sub(since.elapsed().unwrap_or_default()) {
            tracing::warn!(path = %files.copy(copy).display(), ?rest, "a copy has no record, and will be deleted");
            return Ok(Some(rest));
        }
        files.delete_copy(copy).map_err(failed_to("delete the copy"))?;
    }
    files.clean_up().map(|()| None).map_err(failed_to("delete the volume's directory"))
}

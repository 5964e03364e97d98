//! The backups that belong to a volume's name. A volume that is deleted and created again gets a new id, but users look
//! for its former data under the same name.

use machine_control::failure::{self, Failure};
use swarm_api::volumes::{Backup, Volume};
use volume_health::Listing;

use super::{Volumes, select};

/// A backup, and the id of the volume that it was taken of.
pub(crate) struct Entry {
    pub(crate) volume_id: String,
    pub(crate) backup: Backup,
}

/// Returns the backups of `volume`, the oldest first. Unless `word` is its id, they include those of its predecessors.
/// `unlock` opens the backups that another cluster took.
pub(crate) fn of(
    volumes: &Volumes<'_>,
    listing: &Listing,
    volume: &Volume,
    word: &str,
    unlock: impl Fn(&Volume) -> Result<(), Failure>,
) -> Result<Vec<Entry>, Failure> {
    let entries = |id: &str| -> Result<Vec<Entry>, Failure> {
        Ok(volumes
            .backups(id)?
            .into_iter()
            .map(|backup| Entry { volume_id: id.to_owned(), backup })
            .collect())
    };
    // A damaged record of another volume must not prevent this one's restore.
    let saved = match volumes.saved() {
        Ok(saved) => saved,
        Err(failure) => {
            failure::warn(Err(failure.within("could not look for earlier volumes of this name")));
            // Without the list, only an attempt shows whether the backups are locked.
            return entries(&volume.id).or_else(|failure| match unlock(volume) {
                Ok(()) => entries(&volume.id),
                Err(_) => Err(failure),
            });
        }
    };
    if saved.iter().any(|it| it.volume.id == volume.id && it.is_locked) {
        unlock(volume)?;
    }
    let mut history = entries(&volume.id)?;
    if word == volume.id {
        return Ok(history);
    }
    for earlier in select::predecessors(volume, &saved, listing) {
        let opened = if earlier.is_locked { unlock(&earlier.volume) } else { Ok(()) };
        let added = opened.and_then(|()| entries(&earlier.volume.id)).map(|found| history.extend(found));
        failure::warn(
            added.map_err(|it| it.within("the backups of an earlier volume of this name are left out")),
        );
    }
    history.sort_by_key(|entry| entry.backup.time);
    Ok(history)
}

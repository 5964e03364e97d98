//! Kubernetes' keys and settings in a backup. Its objects are in kv's snapshot, whose format is fixed, so these are a
//! second file beside it. Without them its Secrets cannot be read, and its tokens and certificates are void.

use std::path::{Path, PathBuf};

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_kubernetes::Installation;
use machine_types::MachineName;

use super::{directory, installed, update};
use crate::backups::source::Fetched;
use crate::cluster;

fn beside(backup: &Path) -> PathBuf {
    let mut path = backup.as_os_str().to_owned();
    path.push(".kubernetes");
    path.into()
}

pub fn save(context: &Context, name: &MachineName, backup: &Path) -> Result<(), Failure> {
    let _keys = super::borrowed::keys(context, name);
    let Some(record) = installed(context, name)? else { return Ok(()) };
    let installation = directory(context, name).installation(&record.settings)?;
    let text = serde_json::to_vec_pretty(&installation).expect("an installation is plain JSON");
    machine_store::write_atomic(&beside(backup), &text, 0o600)?;
    eprintln!("saved the keys of its Kubernetes to {}; keep that file secret", beside(backup).display());
    Ok(())
}

/// What [`save`] has written beside a backup, if anything.
pub(crate) fn read(backup: &Path) -> Result<Option<Vec<u8>>, Failure> {
    let path = beside(backup);
    Ok(machine_store::is_there(&path)?.then(|| machine_store::read(&path)).transpose()?)
}

/// Refuses the backup of another Kubernetes than the cluster runs. Returns what a cluster without one must [`adopt`].
pub(crate) fn check(
    context: &Context,
    name: &MachineName,
    backup: &Fetched,
) -> Result<Option<Installation>, Failure> {
    let Some(saved) = &backup.kubernetes else { return Ok(None) };
    let saved: Installation = serde_json::from_slice(saved).map_err(|error| {
        Failure::because(format!("Kubernetes' keys of {} are damaged", backup.origin), &error)
    })?;
    let Some(record) = installed(context, name)? else { return Ok(Some(saved)) };
    // A rotation replaces all other keys.
    if directory(context, name).installation(&record.settings)?.secrets.encryption_key
        == saved.secrets.encryption_key
    {
        return Ok(None);
    }
    Err(Failure::new(format!("the backup is of a Kubernetes with other keys than that of cluster `{name}`"))
        .hint("restore it into a cluster that was created without `--kubernetes`"))
}

/// Makes the keys of a restored Kubernetes the cluster's.
pub(crate) fn adopt(context: &Context, name: &MachineName, mut saved: Installation) -> Result<(), Failure> {
    name.as_str().clone_into(&mut saved.settings.cluster);
    let lock = cluster::lock(context, name)?;
    directory(context, name).create(&saved.settings, Some(&saved.secrets))?;
    drop(lock);
    update(context, name, &|record| record.installed = true)?;
    eprintln!("hint: start the restored Kubernetes with `rmachine cluster kubernetes {name}`");
    Ok(())
}

//! Backs up Kubernetes' keys and settings. Kubernetes' objects are in kv's snapshot, but without the keys, Secrets cannot
//! be read, and tokens and certificates are invalid.
//!
//! The cluster and the backup may have different Kubernetes installations. In that case, a restore removes the current
//! installation, replaces the store, and then sets up the installation from the backup.

use std::path::{Path, PathBuf};

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_core::files;
use machine_kubernetes::Installation;
use machine_types::MachineName;
use swarm_node::data_keys::follow_links;

use super::{borrowed, directory, installed, update};
use crate::backups::source::Fetched;
use crate::cluster;
use crate::daemons::run_as_root;

/// The command that removes Kubernetes from a machine. The programs stay, since the workstation may have no copy of
/// them.
const REMOVE: &str = "if test -d /var/lib/kubernetes; then cd /var/lib/kubernetes && { systemctl stop kubernetes.service || true; } && \
    mkdir -p programs && { test -d programs.kept || mv programs programs.kept; } && \
    PATH=/opt/rmachine/bin:$PATH kubed remove && mv programs.kept programs; fi";
const JOIN: &str = "PATH=/opt/rmachine/bin:$PATH kubed join";

fn beside(backup: &Path) -> PathBuf {
    let mut path = backup.as_os_str().to_owned();
    path.push(".kubernetes");
    path.into()
}

pub fn save(context: &Context, name: &MachineName, backup: &Path) -> Result<(), Failure> {
    let _keys = borrowed::keys(context, name);
    if write(context, name, backup)? {
        eprintln!("saved the keys of its Kubernetes to {}; keep that file secret", beside(backup).display());
    }
    Ok(())
}

/// Writes Kubernetes' keys and settings beside a backup. Returns whether the cluster has Kubernetes.
fn write(context: &Context, name: &MachineName, backup: &Path) -> Result<bool, Failure> {
    let Some(text) = text(context, name)? else { return Ok(false) };
    write_beside(backup, &text)?;
    Ok(true)
}

/// Returns Kubernetes' keys and settings in JSON, if the cluster has Kubernetes.
pub(crate) fn text(context: &Context, name: &MachineName) -> Result<Option<String>, Failure> {
    let Some(record) = installed(context, name)? else { return Ok(None) };
    let installation = directory(context, name).installation(&record.settings)?;
    Ok(Some(serde_json::to_string_pretty(&installation).expect("an installation is plain JSON")))
}

pub(crate) fn write_beside(backup: &Path, text: &str) -> Result<(), Failure> {
    Ok(machine_store::write_atomic(&beside(backup), text.as_bytes(), 0o600)?)
}

/// Moves the Kubernetes key file when the backup `from` replaces the backup `to`. If `from` has no key file, removes
/// the key file of `to`.
pub(crate) fn move_keys(from: &Path, to: &Path) -> Result<(), Failure> {
    let Some(keys) = read(from)? else { return remove_file(&beside(to)) };
    machine_store::write_atomic(&beside(to), &keys, 0o600)?;
    remove_file(&beside(from))
}

fn remove_file(path: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Failure::because(format!("could not remove {}", path.display()), &error))
        }
        _ => Ok(()),
    }
}

/// Reads what [`save`] has written beside a backup, if anything.
pub(crate) fn read(backup: &Path) -> Result<Option<Vec<u8>>, Failure> {
    let path = beside(backup);
    Ok(machine_store::is_there(&path)?.then(|| machine_store::read(&path)).transpose()?)
}

/// Returns the backup's Kubernetes installation, which the caller must then [`adopt`]. Returns `None` if the backup has
/// none, or if the cluster already runs that same installation.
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
    // The encryption key identifies the installation, because it leads to the keys that rotations have replaced.
    let own = directory(context, name).installation(&record.settings)?.secrets.encryption_key;
    let key = &saved.secrets.encryption_key;
    if own == *key {
        return Ok(None);
    }
    let links = cluster::machines(context, name)?.iter().find_map(borrowed::former_keys).unwrap_or_default();
    let is_same = follow_links(&own, &links).contains(key) || follow_links(key, &links).contains(&own);
    Ok((!is_same).then_some(saved))
}

/// Removes the cluster's current Kubernetes, if it has one, before a restore. Its keys are first saved beside `copy`,
/// which is the snapshot of the store that the restore replaces.
pub(crate) fn make_way(
    context: &Context,
    name: &MachineName,
    managers: &[MachineName],
    copy: &Path,
) -> Result<(), Failure> {
    if !write(context, name, copy)? {
        return Ok(());
    }
    for machine in cluster::all_machines(context, name)? {
        remove_file(&machine.place.dir.join(files::KUBERNETES))?;
        crate::roster::request(context, &machine, crate::roster::Change::Entry)?;
        let Err(failure) = run_as_root(&machine, REMOVE) else { continue };
        let node = &machine.record.name;
        if managers.contains(node) {
            return Err(failure.within(&format!("could not remove Kubernetes from `{node}`")));
        }
        eprintln!("warning: `{node}` keeps the former Kubernetes: {}", failure.message);
        eprintln!("hint: after the restore, run `sudo kubed remove` and `sudo kubed join` there");
    }
    Ok(())
}

/// Stores the keys of a restored Kubernetes as the cluster's keys.
pub(crate) fn adopt(context: &Context, name: &MachineName, saved: &Installation) -> Result<(), Failure> {
    let mut settings = saved.settings.clone();
    name.as_str().clone_into(&mut settings.cluster);
    settings.serial = 0;
    let former = installed(context, name)?;
    if former.is_some() {
        // Run `kubed join` directly, because the unit that normally runs it has run already.
        for machine in cluster::all_machines(context, name)? {
            failure::warn(run_as_root(&machine, JOIN));
        }
    }
    let lock = cluster::lock(context, name)?;
    directory(context, name).create(&settings, Some(&saved.secrets))?;
    drop(lock);
    update(context, name, &|record| {
        record.installed = true;
        if let Some(former) = &former {
            record.port = former.port;
            record.kubeconfigs.clone_from(&former.kubeconfigs);
        }
    })
}

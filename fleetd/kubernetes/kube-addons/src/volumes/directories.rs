//! Runs on each node, where it creates the directories of the node's volumes and deletes those of discarded volumes.
//!
//! A directory is deleted only if its volume is marked as discarded. A directory without a volume is kept: it may hold
//! retained data, or the cluster may have been restored from a backup that predates the volume.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_client::objects::{Node, Object, PersistentVolume};
use kube_client::{Cache, Client, Snapshot};
use serde_json::json;

use super::{DELETED, HAS_DATA, NODE, is_discarded, is_ours};

const RETRY: Duration = Duration::from_secs(10);

pub(crate) async fn keep_directories(
    mut cache: Cache<PersistentVolume>,
    kubelet: &Client,
    node: &str,
    root: &Path,
) {
    let mut reported = String::new();
    loop {
        let volumes = cache.borrow_and_update().clone();
        let name = node.to_owned();
        let root = root.to_owned();
        let round = tokio::task::spawn_blocking(move || reconcile(&volumes, &name, &root));
        let (deleted, mut has_failed) = round.await.unwrap_or((String::new(), true));
        if deleted != reported {
            let patch =
                json!({"metadata": {"annotations": {DELETED: (!deleted.is_empty()).then_some(&deleted)}}});
            match kubelet.patch(&format!("{}/{node}", Node::PATH), &patch).await {
                Ok(_) => reported = deleted,
                Err(error) => {
                    tracing::warn!(error = %error_causes::with_causes(&error), "could not report deleted volumes");
                    has_failed = true;
                }
            }
        }
        tokio::select! {
            Ok(()) = cache.changed() => {}
            () = tokio::time::sleep(RETRY), if has_failed => {}
            else => return,
        }
    }
}

/// Creates and deletes this node's volume directories. Returns the new value of the node's `deleted-volumes`
/// annotation, and whether anything failed.
fn reconcile(volumes: &Snapshot<PersistentVolume>, node: &str, root: &Path) -> (String, bool) {
    let mut own: Vec<_> =
        volumes.iter().filter(|it| is_ours(it) && it.metadata.annotation(NODE) == node).collect();
    // Handle deletions last, because they may be slow and pods are waiting for the new directories.
    own.sort_by_key(|volume| is_discarded(volume));
    let mut deleted = Vec::new();
    let mut has_failed = false;
    for volume in own {
        let done = directory(volume, root).and_then(|path| {
            if is_discarded(volume) {
                remove(&path).map(|()| deleted.push(volume.metadata.uid.as_str()))
            } else if volume.metadata.annotations.contains_key(HAS_DATA) {
                Ok(())
            } else {
                create(root, &path)
            }
        });
        if let Err(error) = done {
            tracing::warn!(volume = %volume.metadata.name, %error, "could not create or delete a volume's directory");
            has_failed = true;
        }
    }
    (deleted.join(","), has_failed)
}

/// Returns a volume's directory, after checking that it is directly in `root`. The path may be wrong, because users can
/// write a PersistentVolume by hand, for example to reach retained data.
fn directory(volume: &PersistentVolume, root: &Path) -> io::Result<PathBuf> {
    let path = Path::new(&volume.spec.local.path);
    let directory = path.file_name().map(|name| root.join(name)).filter(|directory| directory == path);
    directory
        .ok_or_else(|| io::Error::other(format!("{} is not directly in {}", path.display(), root.display())))
}

/// Creates a volume's directory, and makes it writable for pods that run as any user. Local users of the machine still
/// cannot reach it, because the parent directory `root` has mode 0700.
fn create(root: &Path, path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    // Use a temporary name, so that kubelet does not find the directory before its mode is set.
    let new = root.join(".new");
    fs::create_dir_all(&new)?;
    fs::set_permissions(&new, Permissions::from_mode(0o777))?;
    fs::rename(&new, path)?;
    File::open(root)?.sync_all()
}

/// Deletes a volume's directory. Follows no symlink, and refuses to enter another file system.
fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(metadata) if !metadata.is_dir() => return fs::remove_file(path),
        _ => {}
    }
    let mounts = fs::read("/proc/self/mountinfo")?;
    match mount_within(&String::from_utf8_lossy(&mounts), &path.canonicalize()?) {
        Some(mount) => Err(io::Error::other(format!("{mount} is a mount point; unmount it"))),
        None => fs::remove_dir_all(path),
    }
}

fn mount_within<'t>(mountinfo: &'t str, path: &Path) -> Option<&'t str> {
    mountinfo
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .find(|mount| Path::new(mount).starts_with(path))
}

#[cfg(test)]
mod tests {
    use super::super::{PROVISIONED_BY, PROVISIONER};
    use super::*;
    use crate::snapshot;

    fn round(root: &Path, path: &Path, node: &str, phase: &str, policy: &str) -> (String, bool) {
        let volume = json!({
            "metadata": {"name": "v", "uid": "1", "annotations": {PROVISIONED_BY: PROVISIONER, NODE: node}},
            "spec": {"local": {"path": path}, "persistentVolumeReclaimPolicy": policy},
            "status": {"phase": phase},
        });
        reconcile(&snapshot(&[volume]), "a", root)
    }

    #[test]
    fn only_a_discarded_volume_of_this_node_loses_its_data() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().join("volumes");
        let path = root.join("pvc-1");
        round(&root, &path, "a", "Bound", "Delete");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o777);
        fs::write(path.join("data"), "x").unwrap();
        round(&root, &path, "a", "Released", "Retain");
        round(&root, &path, "b", "Released", "Delete");
        reconcile(&snapshot(&[]), "a", &root);
        assert!(path.join("data").exists());
        for _ in 0..2 {
            assert_eq!(round(&root, &path, "a", "Released", "Delete"), ("1".into(), false));
            assert!(!path.exists());
        }
    }

    #[test]
    fn a_directory_that_has_existed_is_not_created_again() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("pvc-1");
        let annotations = json!({PROVISIONED_BY: PROVISIONER, NODE: "a", HAS_DATA: "true"});
        let volume = json!({"metadata": {"annotations": annotations}, "spec": {"local": {"path": path}}});
        assert_eq!(reconcile(&snapshot(&[volume]), "a", root.path()), (String::new(), false));
        assert!(!path.exists());
    }

    #[test]
    fn nothing_outside_is_deleted() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().join("volumes");
        let outside = temporary.path().join("outside");
        fs::create_dir_all(root.join("holder")).unwrap();
        fs::create_dir_all(outside.join("data")).unwrap();
        for path in [outside.clone(), root.clone(), root.join(".."), root.join("../outside")] {
            assert_eq!(round(&root, &path, "a", "Released", "Delete"), (String::new(), true), "{path:?}");
        }
        for (link, volume) in [("link", "link"), ("holder/link", "holder")] {
            std::os::unix::fs::symlink(&outside, root.join(link)).unwrap();
            assert_eq!(round(&root, &root.join(volume), "a", "Released", "Delete"), ("1".into(), false));
        }
        assert!(outside.join("data").exists());
        let mounts = "1 0 0:1 / /v/pvc-10 rw\n2 0 0:2 / /v/pvc-1/disk rw\n";
        assert_eq!(mount_within(mounts, Path::new("/v/pvc-1")), Some("/v/pvc-1/disk"));
    }
}

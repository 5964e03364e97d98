//! `--squash`: merges the layers that a build has added into one. The unsquashed image remains as cache.

use std::fs::{self, File, FileTimes};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use engine_image::config::{History, now_rfc3339};
use engine_image::{DiffId, Image, ImageId, Store};

use crate::error::BuildError;

const OPAQUE: &str = "trusted.overlay.opaque";

/// Recreates the image with a single layer on top of the layers of `base`. `id` names the temporary layer.
pub(crate) fn squash(
    store: &Store,
    id: &str,
    image: &ImageId,
    base: Option<ImageId>,
) -> Result<ImageId, BuildError> {
    let gone = || BuildError::failed("the image to squash was removed");
    let image = store.image(image).ok_or_else(gone)?;
    let base = base.map(|id| store.image(&id).ok_or_else(gone)).transpose()?;
    let below = base.as_ref().map_or(0, |base| base.config.rootfs.diff_ids.len());
    let layers = image.config.rootfs.diff_ids.get(below..).unwrap_or_default();
    if layers.is_empty() {
        return Ok(image.id);
    }
    let writable = store.create_writable(id, base.as_ref().map(|base| &base.id), false)?;
    let merged = merge_layers(store, layers, &writable.upper);
    let layer = merged.and_then(|()| Ok(store.turn_into_layer(&writable)?));
    if layer.is_err() {
        store.remove_writable(id);
    }
    let layer = layer?;
    let mut config = image.config.clone();
    config.rootfs.diff_ids.truncate(below);
    config.rootfs.diff_ids.push(*layer.diff_id());
    let known = base.as_ref().map_or(0, |base| base.config.with_full_history().history.len());
    config.history.iter_mut().skip(known).for_each(|step| step.empty_layer = true);
    config.created = now_rfc3339();
    config.history.push(History {
        created: config.created.clone(),
        author: String::new(),
        created_by: String::new(),
        comment: comment(&image, base.as_deref()),
        empty_layer: false,
    });
    Ok(store.create_image(&config, None)?.id)
}

fn comment(image: &Image, base: Option<&Image>) -> String {
    match base {
        Some(base) => format!("merge {} to {}", image.id, base.id),
        None => format!("create new from {}", image.id),
    }
}

fn merge_layers(store: &Store, layers: &[DiffId], target: &Path) -> Result<(), BuildError> {
    for diff_id in layers {
        let layer = store.hold_layer(diff_id);
        let layer = layer.ok_or_else(|| BuildError::failed("a layer to squash was removed"))?;
        merge(&store.layer_dir(layer.layer()), target)
            .map_err(|error| BuildError::failed(format!("could not squash layer {diff_id}: {error}")))?;
    }
    Ok(())
}

/// Merges the overlay layer `upper` into `lower`. Files are hard-linked instead of copied, which is safe because layers
/// never change.
fn merge(upper: &Path, lower: &Path) -> io::Result<()> {
    for entry in fs::read_dir(upper)? {
        let entry = entry?;
        let from = entry.path();
        let to = lower.join(entry.file_name());
        let is_dir = entry.file_type()?.is_dir();
        let there = to.symlink_metadata().ok().map(|found| found.is_dir());
        if is_dir && there == Some(true) && !is_opaque(&from) {
            merge(&from, &to)?;
        } else {
            match there {
                Some(true) => fs::remove_dir_all(&to)?,
                Some(false) => fs::remove_file(&to)?,
                None => {}
            }
            if !is_dir {
                fs::hard_link(&from, &to)?;
                continue;
            }
            fs::create_dir(&to)?;
            merge(&from, &to)?;
        }
        copy_attributes(&from, &to)?;
    }
    Ok(())
}

fn is_opaque(dir: &Path) -> bool {
    let mut value = [0; 8];
    rustix::fs::lgetxattr(dir, OPAQUE, &mut value).is_ok_and(|length| value[..length] == *b"y")
}

/// Copies the owner, mode, attributes and times of a directory. Call it after the directory has been filled.
fn copy_attributes(from: &Path, to: &Path) -> io::Result<()> {
    let facts = from.symlink_metadata()?;
    chown(to, Some(facts.uid()), Some(facts.gid()))?;
    fs::set_permissions(to, fs::Permissions::from_mode(facts.mode() & 0o7777))?;
    let mut names = vec![0; 64 * 1024];
    let length = rustix::fs::llistxattr(from, &mut names)?;
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; 64 * 1024];
        let length = rustix::fs::lgetxattr(from, name, &mut value)?;
        rustix::fs::lsetxattr(to, name, &value[..length], rustix::fs::XattrFlags::empty())?;
    }
    File::open(to)?
        .set_times(FileTimes::new().set_modified(facts.modified()?).set_accessed(facts.accessed()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_layer_wins() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for directory in ["1/d", "1/kept", "2/d", "2/kept", "all"] {
            fs::create_dir_all(at(directory)).unwrap();
        }
        for (file, text) in
            [("1/d/old", "1"), ("1/kept/a", "1"), ("1/f", "1"), ("2/kept/b", "2"), ("2/f", "2")]
        {
            fs::write(at(file), text).unwrap();
        }
        fs::set_permissions(at("2/kept"), fs::Permissions::from_mode(0o1777)).unwrap();
        // Only root may mark a directory as opaque.
        let marked = rustix::fs::lsetxattr(at("2/d"), OPAQUE, b"y", rustix::fs::XattrFlags::empty()).is_ok();
        merge(&at("1"), &at("all")).unwrap();
        merge(&at("2"), &at("all")).unwrap();
        let read = |path: &str| fs::read_to_string(at(path)).ok();
        assert_eq!(
            (read("all/f"), read("all/kept/a"), read("all/kept/b")),
            (Some("2".into()), Some("1".into()), Some("2".into()))
        );
        assert_eq!(at("all/kept").metadata().unwrap().mode() & 0o7777, 0o1777);
        assert_eq!(read("all/d/old").is_none(), marked);
        assert_eq!(is_opaque(&at("all/d")), marked);
    }
}

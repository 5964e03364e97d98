//! Reproduces Docker's data root layout for monitoring programs that read it directly, such as cAdvisor and therefore
//! kubelet.
//!
//! These programs read a name N from `image/overlay2/layerdb/mounts/ID/mount-id` and measure `overlay2/N/diff`. Two
//! symbolic links redirect those paths to the image store's writable layers, and N is the container's ID.

use std::io;
use std::path::Path;

/// The directory of writable layers, relative to the data root.
const WRITABLES: &str = "image/rw";

/// Creates the compatibility links. Existing entries are kept, because the data root may have been Docker's.
pub fn make_links(root: &Path) -> io::Result<()> {
    let mounts = root.join("image/overlay2/layerdb");
    std::fs::create_dir_all(&mounts)?;
    for (link, target) in [(root.join("overlay2"), WRITABLES), (mounts.join("mounts"), "../../rw")] {
        match std::os::unix::fs::symlink(target, link) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Writes a container's `mount-id` file, unless it exists.
pub fn note(root: &Path, id: &str) -> io::Result<()> {
    let path = root.join(WRITABLES).join(id).join("mount-id");
    match path.metadata() {
        Ok(noted) if noted.len() == id.len() as u64 => Ok(()),
        _ => std::fs::write(path, id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_is_found_as_docker_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        std::fs::create_dir_all(root.join("image/rw/abc/diff")).unwrap();
        std::fs::write(root.join("image/rw/abc/diff/file"), "x").unwrap();
        for _ in 0..2 {
            make_links(root).unwrap();
            note(root, "abc").unwrap();
        }
        let name = std::fs::read_to_string(root.join("image/overlay2/layerdb/mounts/abc/mount-id")).unwrap();
        assert!(root.join("overlay2").join(name).join("diff/file").exists());
    }
}

//! Private file systems in image files, with which tests lose unsynced data or fill a disk.

use std::path::{Path, PathBuf};

use crate::sandbox::run;

/// A member's disk: an image file, mounted.
pub(crate) struct Disk {
    images: PathBuf,
    generation: u32,
    pub(crate) at: PathBuf,
}

impl Disk {
    /// Creates and mounts a disk, or returns `None` if loop devices are unavailable.
    pub(crate) fn new(dir: &Path, name: &str, bytes: u64) -> Option<Self> {
        let disk = Self { images: dir.join(format!("{name}.images")), generation: 0, at: dir.join(name) };
        std::fs::create_dir(&disk.images).expect("made");
        std::fs::create_dir(&disk.at).expect("made");
        std::fs::File::create(disk.image()).and_then(|file| file.set_len(bytes)).expect("made");
        assert!(
            run("mkfs.ext4", &["-q", "-F", "-m", "0", &disk.image().to_string_lossy()]),
            "no ext4 is made"
        );
        disk.mount().then_some(disk)
    }

    fn image(&self) -> PathBuf {
        self.images.join(self.generation.to_string())
    }

    /// Mounts the image with a long journal commit interval, so that only syncs write to it.
    fn mount(&self) -> bool {
        run("mount", &["-o", "loop,commit=300", &self.image().to_string_lossy(), &self.at.to_string_lossy()])
    }

    /// Copies the image in its current state.
    pub(crate) fn copy(&mut self) {
        let old = self.image();
        self.generation += 1;
        let from = old.to_string_lossy();
        let to = self.image();
        assert!(run("cp", &["--sparse=always", &from, &to.to_string_lossy()]), "the image is copied");
    }

    /// Replaces the image with its copy.
    pub(crate) fn replace(&self) {
        assert!(run("umount", &[&self.at.to_string_lossy()]), "the old file system is left");
        std::fs::remove_file(self.images.join((self.generation - 1).to_string()))
            .expect("its image was there");
        assert!(self.mount(), "the copy is mounted");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run("umount", &["-l", &self.at.to_string_lossy()]);
    }
}

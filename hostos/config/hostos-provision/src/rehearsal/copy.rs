//! A throwaway copy of a release's root, which is writable in the same places as on a first boot.

use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};

/// The copy, which is mounted only in this thread's mount namespace.
pub(super) struct RootCopy {
    directory: tempfile::TempDir,
}

impl RootCopy {
    pub(super) fn of(original: &Path) -> io::Result<Self> {
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none)?;
        let copy = Self { directory: tempfile::tempdir()? };
        let memory = copy.directory.path();
        // The limit keeps a large download from taking the memory in which the installer runs.
        mount(Some("tmpfs"), memory, Some("tmpfs"), MsFlags::empty(), Some("size=30%,mode=0700"))?;
        let root = copy.path();
        fs::create_dir(&root)?;
        // This leaves out the mounts below the root, so /etc is the release's, without this boot's changes.
        mount(Some(original), &root, none, MsFlags::MS_BIND, none)?;
        mount(none, &root, none, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY, none)?;
        // The directories of /var exist only once a boot has created them.
        for (name, lower) in [("etc", root.join("etc")), ("var", original.join("var"))] {
            let upper = memory.join(name);
            let work = memory.join(format!("{name}.work"));
            fs::create_dir(&upper)?;
            fs::create_dir(&work)?;
            let layers = format!(
                "lowerdir={},upperdir={},workdir={}",
                lower.display(),
                upper.display(),
                work.display()
            );
            mount(
                Some("overlay"),
                &root.join(name),
                Some("overlay"),
                MsFlags::empty(),
                Some(layers.as_str()),
            )?;
        }
        for name in ["dev", "run", "tmp"] {
            fs::create_dir(memory.join(name))?;
            mount(Some(&memory.join(name)), &root.join(name), none, MsFlags::MS_BIND, none)?;
        }
        Ok(copy)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.directory.path().join("root")
    }

    /// The directory for downloads.
    pub(super) fn spool(&self) -> &Path {
        self.directory.path()
    }
}

impl Drop for RootCopy {
    fn drop(&mut self) {
        if umount2(self.directory.path(), MntFlags::MNT_DETACH).is_err() {
            // The mounts end with the namespace. Until then, nothing may be deleted through them.
            self.directory.disable_cleanup(true);
        }
    }
}

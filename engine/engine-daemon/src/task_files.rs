//! Provides secrets and configs to a task's container. The files are on a dedicated tmpfs, which exists from just
//! before the container starts until it exits.

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use engine_core::{Error, Result};
use engine_data::durable::{self, Survive};
use engine_node_api::File;
use engine_runtime::spec::Mount;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::Daemon;

/// The file that lists the mount targets. Each secret or config file is named after its index in that list.
const TARGETS: &str = "targets.json";
/// The file that lists the targets that are not mounted read-only.
const WRITABLE: &str = "writable.json";

impl Daemon {
    /// Replaces the files for the container's next start. Blocking.
    pub(crate) fn set_task_files(&self, container: &str, files: &[File], writable: &[String]) -> Result<()> {
        self.remove_task_files(container);
        let dir = self.task_files_dir(container);
        std::fs::create_dir_all(&dir)?;
        let tmpfs = |options| mount("tmpfs", &dir, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, options);
        // Linux has `noswap` since 6.4.
        tmpfs(c"mode=0700,noswap")
            .or_else(|_| tmpfs(c"mode=0700"))
            .map_err(|error| Error::internal(format!("could not mount a tmpfs for secrets: {error}")))?;
        for (index, file) in files.iter().enumerate() {
            let invalid = |error| Error::bad(format!("invalid content of {}: {error}", file.target));
            let path = dir.join(index.to_string());
            std::fs::write(&path, BASE64_STANDARD.decode(&file.content).map_err(invalid)?)?;
            chown(&path, Some(file.uid), Some(file.gid))?;
            std::fs::set_permissions(&path, Permissions::from_mode(file.mode & 0o777))?;
        }
        if !writable.is_empty() {
            durable::write(&dir.join(WRITABLE), &writable, Survive::Crash)?;
        }
        let targets: Vec<_> = files.iter().map(|file| &file.target).collect();
        Ok(durable::write(&dir.join(TARGETS), &targets, Survive::Crash)?)
    }

    pub(super) fn task_file_mounts(&self, container: &str) -> Result<Vec<Mount>> {
        let dir = self.task_files_dir(container);
        let targets: Vec<String> = durable::read(&dir.join(TARGETS))?.unwrap_or_default();
        let writable: Vec<String> = durable::read(&dir.join(WRITABLE))?.unwrap_or_default();
        let bind = |(index, target): (usize, String)| Mount {
            source: dir.join(index.to_string()),
            readonly: !writable.contains(&target),
            target,
            ..Mount::default()
        };
        Ok(targets.into_iter().enumerate().map(bind).collect())
    }

    pub(super) fn remove_task_files(&self, container: &str) {
        let dir = self.task_files_dir(container);
        if unmount(&dir, UnmountFlags::DETACH) != Err(rustix::io::Errno::NOENT)
            && let Err(error) = std::fs::remove_dir(&dir)
        {
            tracing::warn!(%container, %error, "could not remove the container's secrets");
        }
    }

    fn task_files_dir(&self, container: &str) -> PathBuf {
        self.config.exec_root.join("task-files").join(container)
    }
}

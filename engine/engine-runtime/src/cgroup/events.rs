//! Waits for the kernel to change one of a cgroup's event files.

use std::fs::File;
use std::path::Path;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// An event file of cgroup v2, if the host has it.
pub struct EventFile {
    file: Option<AsyncFd<File>>,
}

impl EventFile {
    #[expect(unsafe_code, reason = "tokio asks for a promise about the descriptor")]
    pub(super) fn open(directory: Option<&Path>, name: &str) -> Self {
        let file = directory.and_then(|directory| File::open(directory.join(name)).ok());
        let file = file.and_then(|file| {
            // SAFETY: the file is owned by the result and closed after it.
            unsafe { AsyncFd::register_with_interest(file, Interest::PRIORITY) }.ok()
        });
        Self { file }
    }

    /// Waits until the file may have changed since the last call. Returns at once on the first call, or if the host
    /// lacks the file.
    pub async fn changed(&self) {
        if let Some(file) = &self.file
            && let Ok(mut readiness) = file.ready(Interest::PRIORITY).await
        {
            readiness.clear_ready();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_wait_lasts_until_the_next_event() {
        let mut roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new).into_iter();
        let root = roots.find(|root| root.join("cgroup.controllers").exists());
        let Some(group) = root.and_then(|root| tempfile::tempdir_in(root).ok()) else {
            return must_run::skip("cannot create a cgroup of v2");
        };
        let events = EventFile::open(Some(group.path()), "cgroup.events");
        let fires_within =
            async |millis| timeout(Duration::from_millis(millis), events.changed()).await.is_ok();
        let mut seen = vec![fires_within(30_000).await];
        for frozen in ["1", "0"] {
            seen.push(fires_within(30).await);
            std::fs::write(group.path().join("cgroup.freeze"), frozen).unwrap();
            seen.push(fires_within(30_000).await);
        }
        std::fs::remove_dir(group.path()).unwrap();
        assert_eq!(seen, [true, false, true, false, true]);
    }
}

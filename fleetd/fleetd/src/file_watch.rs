//! Waits for changes to a set of files. Wake-ups can be spurious, so the caller must check whether a file has really
//! changed.

use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;

/// The poll interval while a file is missing or the kernel has no inotify watch left.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval of checks for changes that inotify misses: mounts, network file systems, and retargeted links in parent
/// directories.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct FileWatch {
    /// The inotify instance, and the receiver from which its events are read as from a pipe.
    kernel: Option<(Inotify, Receiver)>,
    watches_all: bool,
}

impl FileWatch {
    /// Watches the files to which these paths currently resolve. Call this before examining the files, so that no
    /// change is missed.
    pub(crate) fn renew<'a>(&mut self, mut files: impl Iterator<Item = &'a PathBuf>) {
        self.watches_all = files.all(|file| self.add(file).is_some());
    }

    /// Waits until the files may have changed. Cancel safe.
    pub(crate) async fn wait(&mut self) {
        match &mut self.kernel {
            _ if !self.watches_all => tokio::time::sleep(POLL_INTERVAL).await,
            Some((_, events)) => {
                let mut discarded = [0; 4096];
                if let Ok(Err(_)) = tokio::time::timeout(RECHECK_INTERVAL, events.read(&mut discarded)).await
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
            // There are no files.
            None => std::future::pending().await,
        }
    }

    fn add(&mut self, file: &Path) -> Option<()> {
        if self.kernel.is_none() {
            let inotify = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK).ok()?;
            let events =
                Receiver::from_owned_fd_unchecked(inotify.as_fd().try_clone_to_owned().ok()?).ok()?;
            self.kernel = Some((inotify, events));
        }
        let (inotify, _) = self.kernel.as_ref()?;
        // The count of links is an attribute, so this also reports that a link's target was replaced.
        let changed = AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_ATTRIB | AddWatchFlags::IN_MOVE_SELF;
        inotify.add_watch(file, changed).ok()?;
        let replaced = AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO | AddWatchFlags::IN_MOVE_SELF;
        inotify.add_watch(std::path::absolute(file).ok()?.parent()?, replaced).ok().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use tokio::time::timeout;

    use super::*;

    async fn wakes_after(change: &str, limit: Duration) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            assert!(Command::new("sh").args(["-ec", script]).current_dir(&dir).status().unwrap().success());
        };
        run("mkdir tls run; touch run/key run/new; ln -s ../run/key tls/key");
        let mut watch = FileWatch::default();
        watch.renew([dir.path().join("tls/key")].iter());
        run(change);
        timeout(limit, watch.wait()).await.is_ok()
    }

    #[tokio::test]
    async fn each_way_to_replace_a_file_wakes_it_and_reading_does_not() {
        for change in ["echo 1 >tls/key", "mv run/new run/key", "ln -sf ../run/new tls/key", "mv tls old"] {
            assert!(wakes_after(change, RECHECK_INTERVAL / 2).await, "{change}");
        }
        assert!(!wakes_after("cat tls/key", POLL_INTERVAL * 3 / 2).await);
    }
}

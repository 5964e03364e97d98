//! Notifies log followers of changes, so that they can sleep while the log is idle.
//!
//! All log followers in a process share one inotify instance, because the root user's quota of instances is small and
//! containers count against that quota too. A watch fires once and is renewed after a pause, so watching a busy log
//! barely slows its writer.

use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

/// Waits for changes to a log. Falls back to polling if the kernel refuses an inotify watch.
pub struct LogWatch {
    directory: PathBuf,
    wakeups: Receiver<()>,
    sender: Weak<SyncSender<()>>,
    is_armed: bool,
}

/// Wakes a [`LogWatch`] without a change to the log. After the waker is dropped, the watch no longer waits for changes.
pub struct Waker {
    sender: Arc<SyncSender<()>>,
}

impl Waker {
    pub fn wake(&self) {
        // If the channel is full, a wake-up is pending.
        let _ = self.sender.try_send(());
    }
}

impl LogWatch {
    /// Watches the log at `path`, including across log rotations.
    pub fn new(path: &Path) -> (LogWatch, Waker) {
        let (sender, wakeups) = sync_channel(1);
        let waker = Waker { sender: Arc::new(sender) };
        let directory = path.parent().unwrap_or(path).to_owned();
        (LogWatch { directory, wakeups, sender: Arc::downgrade(&waker.sender), is_armed: false }, waker)
    }

    /// Blocks for `pause`, and then until the log may have changed since the last call returned.
    pub fn wait(&mut self, pause: Duration) {
        std::thread::sleep(pause);
        if self.is_armed {
            // Fails when the waker is dropped.
            let _ = self.wakeups.recv();
        }
        self.is_armed = WATCHES.as_ref().is_some_and(|watches| watches.add(self).is_ok());
    }
}

/// The shared inotify instance, whose thread runs until the process exits.
static WATCHES: LazyLock<Option<Arc<Watches>>> = LazyLock::new(|| {
    let watches =
        Arc::new(Watches { inotify: inotify::init(CreateFlags::CLOEXEC).ok()?, waiters: Mutex::default() });
    let shared = watches.clone();
    std::thread::Builder::new().name("log-watch".into()).spawn(move || shared.dispatch()).ok()?;
    Some(watches)
});

struct Watches {
    inotify: OwnedFd,
    waiters: Mutex<Vec<Waiter>>,
}

struct Waiter {
    descriptor: i32,
    sender: Weak<SyncSender<()>>,
}

impl Watches {
    fn add(&self, watch: &LogWatch) -> rustix::io::Result<()> {
        // Lock before adding the watch, so that an event cannot be dispatched before its waiter is registered.
        let mut waiters = self.waiters();
        waiters.retain(|waiter| waiter.sender.strong_count() > 0 && !waiter.sender.ptr_eq(&watch.sender));
        let changes = WatchFlags::MODIFY | WatchFlags::CREATE | WatchFlags::MOVED_TO;
        // Without `MASK_ADD`, the kernel would briefly clear the event mask of another follower's watch on this
        // directory.
        let flags = changes | WatchFlags::ONESHOT | WatchFlags::MASK_ADD;
        let descriptor = inotify::add_watch(&self.inotify, &watch.directory, flags)?;
        waiters.push(Waiter { descriptor, sender: watch.sender.clone() });
        Ok(())
    }

    fn dispatch(&self) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        loop {
            // With a buffer of this size, only a signal can make the read fail.
            let Ok(event) = events.next() else { continue };
            let overflowed = event.events().contains(ReadFlags::QUEUE_OVERFLOW);
            for waiter in
                self.waiters().extract_if(.., |waiter| overflowed || waiter.descriptor == event.wd())
            {
                if let Some(sender) = waiter.sender.upgrade() {
                    Waker { sender }.wake();
                }
            }
        }
    }

    fn waiters(&self) -> MutexGuard<'_, Vec<Waiter>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_follower_sleeps_until_a_write_a_rotation_or_its_waker() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let file = std::fs::File::create(&path).unwrap();
        let wakes = |cause: &dyn Fn(&mut Option<Waker>)| {
            let (mut watch, waker) = LogWatch::new(&path);
            watch.wait(Duration::ZERO);
            let (done, woken) = sync_channel(1);
            std::thread::spawn(move || {
                watch.wait(Duration::ZERO);
                done.send(())
            });
            assert!(woken.recv_timeout(Duration::from_millis(30)).is_err());
            let mut waker = Some(waker);
            cause(&mut waker);
            woken.recv_timeout(Duration::from_secs(30)).is_ok()
        };
        assert!(wakes(&|_| (&file).write_all(b"line\n").unwrap()));
        assert!(wakes(&|_| std::fs::rename(&path, path.with_extension("1")).unwrap()));
        assert!(wakes(&|waker| waker.as_ref().unwrap().wake()));
        assert!(wakes(&|waker| *waker = None));
    }
}

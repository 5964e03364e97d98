//! Mounts a volume's filesystem for its first user and unmounts it when the last user releases it.
//!
//! The system calls run on dedicated threads, because an unreachable server can block them indefinitely. Callers wait
//! up to a deadline, and only for their own volume. Nothing is stored: after a restart, the state is rebuilt from the
//! mount table and the running containers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;
use std::{fs, io, thread};

use fs_mount::{Mount, MountError};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};

const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for an unmount. A slower unmount continues in the background.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a volume's filesystem cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct VolumeMountError {
    reason: String,
    is_transient: bool,
}

impl VolumeMountError {
    /// Whether the server is unreachable, so that a later attempt may succeed.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }
}

impl From<MountError> for VolumeMountError {
    fn from(error: MountError) -> Self {
        Self { reason: error.to_string(), is_transient: matches!(error, MountError::Unreachable { .. }) }
    }
}

/// The filesystems of all volumes, by mount point.
#[derive(Default)]
pub(crate) struct VolumeMounts {
    by_target: Mutex<BTreeMap<PathBuf, Arc<Filesystem>>>,
}

struct Filesystem {
    mount: Mount,
    target: PathBuf,
    state: Mutex<State>,
    settled: Condvar,
}

#[derive(Default)]
struct State {
    users: BTreeSet<String>,
    is_mounted: bool,
    /// Whether a thread is currently mounting or unmounting to match `users`.
    is_changing: bool,
    /// The error of the last mount attempt.
    error: Option<VolumeMountError>,
}

impl VolumeMounts {
    /// Adds a user, and returns once the filesystem is mounted.
    pub(crate) fn acquire(&self, mount: Mount, target: &Path, user: &str) -> Result<(), VolumeMountError> {
        let filesystem = self.entry(mount, target);
        if filesystem.state().is_mounted {
            // Fail now if the server is unreachable, or the volume's new user would hang on its first access.
            filesystem.mount.check_server()?;
        }
        let mut state = filesystem.state();
        state.users.insert(user.to_owned());
        let mut state = filesystem.settle(state, MOUNT_TIMEOUT);
        if state.is_mounted && !state.is_changing {
            return Ok(());
        }
        state.users.remove(user);
        Err(state.error.clone().unwrap_or_else(|| VolumeMountError {
            reason: format!(
                "the server or device did not respond within {} seconds",
                MOUNT_TIMEOUT.as_secs()
            ),
            is_transient: true,
        }))
    }

    /// Removes a user from all filesystems that it uses.
    pub(crate) fn release(&self, user: &str) {
        for filesystem in self.all() {
            let mut state = filesystem.state();
            if state.users.remove(user) {
                drop(filesystem.settle(state, UNMOUNT_TIMEOUT));
            }
        }
    }

    pub(crate) fn has_user(&self, user: &str) -> bool {
        self.all().iter().any(|filesystem| filesystem.state().users.contains(user))
    }

    /// Adopts a filesystem that a previous engine process mounted, and unmounts it if it has no users.
    pub(crate) fn adopt(&self, mount: Mount, target: &Path, users: BTreeSet<String>) {
        if is_mount_point(target) {
            let filesystem = self.entry(mount, target);
            let mut state = filesystem.state();
            *state = State { users, is_mounted: true, ..State::default() };
            drop(filesystem.settle(state, Duration::ZERO));
        }
    }

    /// Removes the mount point of a volume that is being deleted. Fails while anything is mounted there, which stops
    /// the caller from deleting the files on a mounted server or disk.
    pub(crate) fn remove_mount_point(&self, target: &Path) -> io::Result<()> {
        match fs::remove_dir(target) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => return Err(error),
            // With the mount point gone, any mount that is still in progress will fail.
            _ => self.by_target.lock().expect("no code panics holding it").remove(target),
        };
        Ok(())
    }

    fn entry(&self, mount: Mount, target: &Path) -> Arc<Filesystem> {
        let new = || Filesystem {
            mount,
            target: target.to_owned(),
            state: Mutex::default(),
            settled: Condvar::new(),
        };
        let mut all = self.by_target.lock().expect("no code panics holding it");
        all.entry(target.to_owned()).or_insert_with(|| Arc::new(new())).clone()
    }

    fn all(&self) -> Vec<Arc<Filesystem>> {
        self.by_target.lock().expect("no code panics holding it").values().cloned().collect()
    }
}

impl Filesystem {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics holding it")
    }

    /// Mounts the filesystem if it has users and unmounts it otherwise. Waits at most `limit` for the result.
    fn settle<'a>(
        self: &'a Arc<Self>,
        mut state: MutexGuard<'a, State>,
        limit: Duration,
    ) -> MutexGuard<'a, State> {
        if !state.is_changing && state.is_mounted == state.users.is_empty() {
            let filesystem = self.clone();
            let started = thread::Builder::new().name("volume".to_owned()).spawn(move || filesystem.change());
            state.is_changing = started.is_ok();
            state.error =
                started.err().map(|error| VolumeMountError { reason: error.to_string(), is_transient: true });
        }
        self.settled
            .wait_timeout_while(state, limit, |state| state.is_changing)
            .expect("no code panics holding it")
            .0
    }

    /// Mounts the filesystem if it has users, and unmounts it if it has none. This may take several rounds, because
    /// users can be added or removed during a system call.
    fn change(&self) {
        let mut state = self.state();
        while state.error.is_none() && state.is_mounted == state.users.is_empty() {
            let is_wanted = !state.is_mounted;
            drop(state);
            let outcome = if is_wanted { self.mount.mount(&self.target) } else { self.unmount() };
            state = self.state();
            state.is_mounted = is_wanted && outcome.is_ok();
            state.error = outcome.err().map(Into::into);
        }
        state.is_changing = false;
        self.settled.notify_all();
    }

    fn unmount(&self) -> Result<(), MountError> {
        // A lazy unmount succeeds even if a program on the host still has a file open.
        match unmount(&self.target, UnmountFlags::DETACH) {
            Ok(()) | Err(Errno::INVAL | Errno::NOENT) => {}
            Err(error) => tracing::warn!(path = %self.target.display(), %error, "could not unmount a volume"),
        }
        Ok(())
    }
}

/// Whether a path is a mount point. Uses the mount table, because accessing a network mount would contact its file
/// server.
fn is_mount_point(path: &Path) -> bool {
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok()).unwrap_or_default();
    let real = parent.join(path.file_name().unwrap_or_default());
    let listed = real.to_string_lossy().replace('\\', r"\134").replace(' ', r"\040").replace('\t', r"\011");
    let table = fs::read("/proc/self/mounts").unwrap_or_default();
    String::from_utf8_lossy(&table).lines().any(|line| line.split(' ').nth(1) == Some(&listed))
}

//! Spawns shims from a thread with a descriptor table of its own.
//!
//! A new process copies its parent's descriptors and closes them one by one. That would be slow with the engine's
//! table, which has several descriptors for each container. The spawner thread has only four descriptors: the shim's
//! executable, the shim's stdout, stderr, and a socket on which the thread receives each shim's stdin. None of the
//! engine's descriptors is valid on this thread, so the thread runs nothing else and does not log.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use engine_shim::{empty_namespace, sys};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The descriptor number of the shim's executable, on the spawner thread and in its children.
const PROGRAM: i32 = 3;

/// A handle to the thread that spawns shims. Dropping the handle ends the thread.
pub(crate) struct Spawner {
    socket: OwnedFd,
    commands: Sender<Command>,
    children: Receiver<io::Result<Child>>,
}

impl Spawner {
    /// Starts the spawner thread. `mount_point` is needed only to create the empty mount namespace for containers, and
    /// may be any directory.
    pub(crate) fn start(program: &Path, mount_point: &Path) -> io::Result<Self> {
        let stdout = empty_namespace::create(mount_point).or_else(|error| {
            tracing::debug!(%error, "containers start from a copy of the host's mounts");
            File::create("/dev/null").map(OwnedFd::from)
        })?;
        let (socket, theirs) = sys::packet_pair()?;
        // These descriptors are closed in the engine's table when this function returns. By then the thread has its own
        // copies.
        let kept = Arc::new([theirs, stdout, File::open(program)?.into()]);
        let lent = kept.clone();
        let (commands, inbox) = channel();
        let (outbox, children) = channel();
        let (report, ready) = channel();
        std::thread::Builder::new().name("spawn-shims".into()).spawn(move || {
            let isolated = keep_only(&lent);
            drop(lent);
            let is_isolated = isolated.is_ok();
            if report.send(isolated).is_ok() && is_isolated {
                // This fails only when the `Spawner` has been dropped.
                let _ = inbox.iter().try_for_each(|command| outbox.send(receive_stdin_and_spawn(command)));
            }
        })?;
        ready.recv().map_err(io::Error::other)??;
        Ok(Self { socket, commands, children })
    }

    /// Spawns a shim and returns once its program is loaded. The shim is reaped when it exits.
    pub(crate) fn spawn(&self, state: &OsStr, env: Vec<(String, &String)>, stdin: OwnedFd) -> io::Result<()> {
        let mut command = Command::new(format!("/proc/self/fd/{PROGRAM}"));
        command.arg0("engine-shim").arg(state).env_clear().envs(env);
        sys::send_packet(self.socket.as_fd(), &[0], Some(stdin.as_fd()))?;
        self.commands.send(command).map_err(|_| io::ErrorKind::BrokenPipe)?;
        let mut child = self.children.recv().map_err(io::Error::other)??;
        let ended = watch(&child).inspect_err(|_| drop(child.kill().and_then(|()| child.wait())))?;
        tokio::spawn(async move {
            if ended.readable().await.is_ok() {
                // Nothing depends on a shim's exit code.
                let _ = child.wait();
            }
        });
        Ok(())
    }
}

fn keep_only(descriptors: &[OwnedFd; 3]) -> io::Result<()> {
    sys::unshare(libc::CLONE_FILES)?;
    for (descriptor, number) in descriptors.iter().zip([0, 1, PROGRAM]) {
        sys::dup_to(descriptor.as_fd(), number)?;
    }
    sys::close_from(PROGRAM as u32 + 1);
    Ok(())
}

fn receive_stdin_and_spawn(mut command: Command) -> io::Result<Child> {
    let (_, stdin) = sys::receive_packet(sys::standard(0), &mut [0])?;
    command.stdin(stdin.ok_or(io::ErrorKind::InvalidData)?).stderr(Stdio::null()).spawn()
}

/// Returns a descriptor that becomes readable when the process exits.
#[allow(unsafe_code, reason = "tokio asks for a promise about the descriptor")]
fn watch(child: &Child) -> io::Result<AsyncFd<OwnedFd>> {
    let process = sys::pidfd_open(child.id().cast_signed())?;
    // SAFETY: the descriptor is owned by the result and closed after it.
    Ok(unsafe { AsyncFd::register_with_interest(process, Interest::READABLE)? })
}

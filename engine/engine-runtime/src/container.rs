//! A container whose shim is running.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use engine_shim::rootpath::SafeRoot;
use engine_shim::spec::{ExecSpec, Spec};
use engine_shim::status;
use engine_shim::wire::{Exit, Reply, Request, STATUS_FILE};
use tokio::sync::{Mutex, watch};

use crate::cgroup::CgroupSet;
use crate::channel::{Channel, TIMEOUT};
use crate::error::{At, RuntimeError};
use crate::stream::{Chunk, SessionStream, Streams};
use engine_types::limits::{Resources, Stats};

/// A prepared or running container. Clones are cheap and refer to the same container.
#[derive(Clone)]
pub struct Container {
    inner: Arc<Inner>,
}

struct Inner {
    id: String,
    state: PathBuf,
    pid: i32,
    pid_start: u64,
    warnings: Vec<String>,
    spec: Spec,
    cgroup: CgroupSet,
    control: Mutex<Channel>,
    exit: watch::Receiver<Option<Exit>>,
}

impl Container {
    /// Creates the handle for a container whose shim is connected through `control`. Pass the returned sender to
    /// [`watch_end`].
    pub(crate) fn new(
        state: PathBuf,
        spec: Spec,
        pid: i32,
        warnings: Vec<String>,
        control: Channel,
        cgroup: CgroupSet,
    ) -> (Self, watch::Sender<Option<Exit>>) {
        let (sender, exit) = watch::channel(None);
        let pid_start = status::start_of(pid).unwrap_or(0);
        let id = spec.id.clone();
        let control = Mutex::new(control);
        let inner = Inner { id, state, pid, pid_start, warnings, spec, cgroup, control, exit };
        (Self { inner: Arc::new(inner) }, sender)
    }

    #[must_use]
    pub fn id(&self) -> &str {
        &self.inner.id
    }

    /// Returns the PID of the container's first process, in the host's PID namespace.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.inner.pid
    }

    #[must_use]
    pub fn spec(&self) -> &Spec {
        &self.inner.spec
    }

    /// Settings that could not be applied, e.g. a ulimit above the engine's own.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.inner.warnings
    }

    /// Lets the prepared program run. Returns once it was exec'd.
    pub async fn start(&self) -> Result<(), RuntimeError> {
        self.call(&Request::Start).await.map(drop)
    }

    /// Ends a container that was prepared and never started.
    pub async fn abandon(&self) -> Result<(), RuntimeError> {
        self.call(&Request::Abandon).await.map(drop)
    }

    /// Attaches to the program's streams. A client that attaches before `start` misses no output.
    pub async fn attach(&self, streams: Streams) -> Result<SessionStream, RuntimeError> {
        self.stream(Request::Attach {
            exec: None,
            stdin: streams.stdin,
            stdout: streams.stdout,
            stderr: streams.stderr,
        })
        .await
        .map(|(stream, _)| stream)
    }

    /// Runs an additional process in the container. Returns its PID, and its streams if any were requested.
    pub async fn exec(
        &self,
        spec: ExecSpec,
        streams: Streams,
    ) -> Result<(i32, Option<SessionStream>), RuntimeError> {
        crate::legacy_tables::load_for(&spec.process).await;
        let request = Request::Exec {
            spec: Box::new(spec),
            stdin: streams.stdin,
            stdout: streams.stdout,
            stderr: streams.stderr,
        };
        let (stream, pid) = self.stream(request).await?;
        Ok((pid, streams.any().then_some(stream)))
    }

    /// Returns the exit status of an exec session, or `None` while the session is running.
    pub async fn exec_state(&self, id: &str) -> Result<Option<Exit>, RuntimeError> {
        match self.call(&Request::ExecState { id: id.into() }).await? {
            Reply::State { exit, .. } => Ok(exit),
            other => Err(unexpected(&other)),
        }
    }

    /// Waits for the end of an exec session, without reading its output.
    pub async fn wait_for_exec(&self, id: &str) -> Result<Exit, RuntimeError> {
        let request = Request::Attach { exec: Some(id.into()), stdin: false, stdout: false, stderr: false };
        let (mut stream, _) = self.stream(request).await?;
        loop {
            if let Chunk::Exit(exit) = stream.output.next().await.map_err(|source| self.gone(source))? {
                return Ok(exit);
            }
        }
    }

    /// Sets the terminal's size, of the program or of an exec session.
    pub async fn resize(&self, exec: Option<&str>, rows: u16, columns: u16) -> Result<(), RuntimeError> {
        self.call(&Request::Resize { exec: exec.map(Into::into), rows, columns }).await.map(drop)
    }

    /// Sends a signal by number, to the program or to an exec session.
    pub async fn signal(&self, exec: Option<&str>, signal: i32) -> Result<(), RuntimeError> {
        self.call(&Request::Signal { exec: exec.map(Into::into), signal }).await.map(drop)
    }

    /// Reopens the log file, after the old file was moved away.
    pub async fn reopen_log(&self) -> Result<(), RuntimeError> {
        self.call(&Request::ReopenLog).await.map(drop)
    }

    /// Waits until the container has exited. Any number of callers may wait.
    pub async fn wait(&self) -> Exit {
        let mut exit = self.inner.exit.clone();
        match exit.wait_for(Option::is_some).await {
            Ok(found) => found.clone().unwrap_or_default(),
            Err(_) => lost(&self.inner.state),
        }
    }

    /// Returns the exit status, if the container has exited.
    #[must_use]
    pub fn exit(&self) -> Option<Exit> {
        self.inner.exit.borrow().clone()
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        self.exit().is_none()
    }

    /// Freezes all processes of the container.
    pub async fn pause(&self) -> Result<(), RuntimeError> {
        self.freeze(true).await
    }

    pub async fn unpause(&self) -> Result<(), RuntimeError> {
        self.freeze(false).await
    }

    /// Returns whether the container's processes are frozen.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.inner.cgroup.is_frozen()
    }

    async fn freeze(&self, frozen: bool) -> Result<(), RuntimeError> {
        const STEPS: u32 = 2000;
        self.inner.cgroup.set_frozen(frozen)?;
        for _ in 0..STEPS {
            if self.inner.cgroup.is_frozen() == frozen {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        if let Err(error) = self.inner.cgroup.set_frozen(false) {
            tracing::warn!(container = %self.inner.id, %error, "could not thaw a partly paused container");
        }
        Err(RuntimeError::Unsupported {
            what: format!("{} container {}", if frozen { "pause" } else { "unpause" }, self.inner.id),
            why: "its processes did not stop within 2 s".into(),
        })
    }

    /// Changes the limits of the running container.
    pub fn update(&self, resources: &Resources) -> Result<(), RuntimeError> {
        self.inner.cgroup.update(resources)
    }

    /// Returns the container's cgroups, for setting limits that [`Resources`] has no field for.
    #[must_use]
    pub fn cgroup(&self) -> &CgroupSet {
        &self.inner.cgroup
    }

    pub fn stats(&self) -> Result<Stats, RuntimeError> {
        self.inner.cgroup.stats()
    }

    /// Returns a subset of the statistics: the total CPU time, and the memory figures (usage, limit and details). Reads
    /// a fifth as many files as [`Self::stats`].
    #[must_use]
    pub fn usage(&self) -> Stats {
        self.inner.cgroup.usage()
    }

    /// Returns all processes of the container, in the host's PID namespace.
    pub fn pids(&self) -> Result<Vec<i32>, RuntimeError> {
        self.inner.cgroup.pids()
    }

    /// Kills every process in the container's cgroup, regardless of which process started it.
    pub fn kill_all(&self) -> Result<(), RuntimeError> {
        self.inner.cgroup.kill_all()
    }

    /// Returns how many times the container ran out of memory.
    #[must_use]
    pub fn memory_shortages(&self) -> u64 {
        status::memory_shortages(&self.inner.spec.cgroup)
    }

    /// Returns the file system that the container's processes see, including its volumes.
    pub fn root(&self) -> Result<SafeRoot, RuntimeError> {
        let path = format!("/proc/{}/root", self.inner.pid);
        let root = SafeRoot::open(Path::new(&path)).at("open", &path)?;
        if status::start_of(self.inner.pid) != Some(self.inner.pid_start) {
            return Err(RuntimeError::NotRunning(self.inner.id.clone()));
        }
        Ok(root)
    }

    /// Returns a namespace path such as `/proc/PID/ns/net`, which other containers can join.
    #[must_use]
    pub fn namespace(&self, name: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/ns/{name}", self.inner.pid))
    }

    /// Sends a request to the shim from a separate task, which reads the reply even if the caller is cancelled. An
    /// unread reply would otherwise go to the next caller.
    async fn call(&self, request: &Request) -> Result<Reply, RuntimeError> {
        let inner = self.inner.clone();
        let request = request.clone();
        let call = tokio::spawn(async move { inner.control.lock().await.call(&request).await });
        let reply = call.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        checked(reply.map_err(|source| self.gone(source))?)
    }

    async fn stream(&self, request: Request) -> Result<(SessionStream, i32), RuntimeError> {
        let mut channel = Channel::connect(&self.inner.state).await.map_err(|source| self.gone(source))?;
        match checked(channel.call(&request).await.map_err(|source| self.gone(source))?)? {
            Reply::Started { pid } => Ok((SessionStream::new(channel), pid)),
            other => Err(unexpected(&other)),
        }
    }

    fn gone(&self, source: io::Error) -> RuntimeError {
        let id = self.inner.id.clone();
        if source.kind() == io::ErrorKind::TimedOut {
            return RuntimeError::Timeout { id, seconds: TIMEOUT.as_secs() };
        }
        if self.inner.state.join(STATUS_FILE).exists() {
            return RuntimeError::NotRunning(id);
        }
        RuntimeError::ShimGone { id, source }
    }
}

impl std::fmt::Debug for Container {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Container")
            .field("id", &self.inner.id)
            .field("pid", &self.inner.pid)
            .finish_non_exhaustive()
    }
}

/// Waits for the container to exit, using a dedicated connection to the shim.
pub(crate) async fn watch_end(mut channel: Channel, state: PathBuf, sender: watch::Sender<Option<Exit>>) {
    let exit = match channel.reply().await {
        Ok(Reply::Exited { exit }) => exit,
        _ => lost(&state),
    };
    sender.send_replace(Some(exit));
}

/// Returns the exit status of a container whose shim is gone. This is the status that the shim stored or, if there is
/// none, the status of a process killed by SIGKILL.
pub(crate) fn lost(state: &Path) -> Exit {
    if let Some(exit) = read_exit(state) {
        return exit;
    }
    tracing::warn!(state = %state.display(), "a shim ended without an exit code; reporting 137");
    Exit {
        code: 137,
        signal: Some(libc::SIGKILL),
        finished_at: engine_shim::sys::now(),
        error: Some("the container's shim was killed".into()),
        ..Exit::default()
    }
}

pub(crate) fn read_exit(state: &Path) -> Option<Exit> {
    serde_json::from_slice(&std::fs::read(state.join(STATUS_FILE)).ok()?).ok()
}

pub(crate) fn checked(reply: Reply) -> Result<Reply, RuntimeError> {
    match reply {
        Reply::Failed { code, message } => Err(RuntimeError::Start { code, message }),
        other => Ok(other),
    }
}

pub(crate) fn unexpected(reply: &Reply) -> RuntimeError {
    RuntimeError::Refused(format!("unexpected reply {reply:?}"))
}

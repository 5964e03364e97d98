//! Exec sessions: additional processes in running containers.

use std::sync::{Arc, Mutex};

use engine_api::container::ExecConfig;
use engine_core::record::Record;
use engine_core::{Error, Result, failure};
use engine_host::random;
use engine_runtime::spec::ExecSpec;
use engine_runtime::{Chunk, RuntimeError, SessionStream, Streams};

use super::container::Container;
use super::{BoxFuture, Daemon};

/// How many finished sessions of a container can be inspected.
const KEPT: usize = 128;

/// One exec session.
pub struct ExecSession {
    pub(crate) id: String,
    container: String,
    config: ExecConfig,
    user: String,
    /// The terminal size from the request that starts the session.
    console_size: Mutex<Option<[u16; 2]>>,
    state: Mutex<ExecState>,
}

/// The progress of an exec session.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ExecState {
    started: bool,
    pub running: bool,
    pub exit_code: Option<i32>,
    pub pid: i32,
}

impl ExecSession {
    fn state(&self) -> std::sync::MutexGuard<'_, ExecState> {
        self.state.lock().expect("no code panics holding it")
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn container_id(&self) -> &str {
        &self.container
    }

    pub fn config(&self) -> &ExecConfig {
        &self.config
    }

    /// Returns the session's user, which defaults to the container's user.
    pub fn user(&self) -> &str {
        &self.user
    }

    pub fn status(&self) -> ExecState {
        self.state().clone()
    }

    pub(crate) fn exit_code(&self) -> Option<i32> {
        self.state().exit_code
    }

    /// Reserves the right to start this session, which can be started only once.
    pub fn claim(&self) -> Result<()> {
        let mut state = self.state();
        if state.exit_code.is_some() {
            return Err(Error::conflict(format!("exec command {} has already run", self.id)));
        }
        if std::mem::replace(&mut state.started, true) {
            return Err(Error::conflict(format!("exec command {} is already running", self.id)));
        }
        state.running = true;
        Ok(())
    }

    /// Sets the rows and columns of the terminal.
    pub fn set_console_size(&self, size: [u16; 2]) {
        *self.console_size.lock().expect("no code panics holding it") = Some(size);
    }
}

impl Daemon {
    /// Creates an exec session. `shown` is the name by which the user referred to the container.
    pub fn create_exec(
        &self,
        container: &Container,
        shown: &str,
        config: ExecConfig,
    ) -> Result<Arc<ExecSession>> {
        if config.cmd.is_empty() {
            return Err(Error::bad("No exec command specified"));
        }
        check_can_exec(&container.record(), shown)?;
        let user = match config.user.as_str() {
            "" => container.record().config.user.clone(),
            own => own.to_owned(),
        };
        let session = Arc::new(ExecSession {
            user,
            console_size: Mutex::new(config.console_size),
            id: random::id(),
            container: container.id.clone(),
            config,
            state: Mutex::default(),
        });
        let mut execs = container.execs.lock().expect("no code panics holding it");
        if execs.len() >= KEPT
            && let Some(old) = execs.iter().find(|(_, e)| e.exit_code().is_some()).map(|(id, _)| id.clone())
        {
            execs.remove(&old);
            self.execs.lock().expect("no code panics holding it").remove(&old);
        }
        execs.insert(session.id.clone(), session.clone());
        self.execs.lock().expect("no code panics holding it").insert(session.id.clone(), session.clone());
        drop(execs);
        let action = format!("exec_create: {}", action_text(&session));
        self.emit_container_with(container, &action, &[("execID", &session.id)]);
        Ok(session)
    }

    pub fn find_exec(&self, id: &str) -> Result<Arc<ExecSession>> {
        let found = self.execs.lock().expect("no code panics holding it").get(id).cloned();
        found.ok_or_else(|| Error::missing(format!("No such exec instance: {id}")))
    }

    /// Checks that a session can start, before the client's connection is hijacked.
    pub fn check_exec_start(&self, session: &ExecSession) -> Result<Arc<Container>> {
        let container = self.containers.find(&session.container)?;
        check_can_exec(&container.record(), &session.container)?;
        Ok(container)
    }

    async fn start_exec(&self, container: &Container, session: &ExecSession) -> Result<SessionStream> {
        session.claim()?;
        self.start_claimed_exec(container, session, Streams::OUTPUT).await
    }

    /// Runs a session without a client, and discards its output.
    pub fn start_detached_exec(
        self: &Arc<Self>,
        container: Arc<Container>,
        session: Arc<ExecSession>,
    ) -> BoxFuture<'static, Result<()>> {
        let daemon = self.clone();
        Box::pin(async move {
            let stream = daemon.start_exec(&container, &session).await?;
            // This task reads until the session ends, which is at the latest when the container exits.
            tokio::spawn(
                async move { daemon.drain_exec(&container, &session, stream, 0, &mut Vec::new()).await },
            );
            Ok(())
        })
    }

    /// Spawns a task that records the exit of a session whose client has disconnected.
    pub fn follow_exec(self: &Arc<Self>, container: Arc<Container>, session: Arc<ExecSession>) {
        let daemon = self.clone();
        tokio::spawn(async move {
            let Some(program) = container.program() else { return };
            let code = program.wait_for_exec(&session.id).await.map_or(137, |exit| exit.code);
            daemon.note_exec_end(&container, &session, code);
        });
    }

    /// Runs a session after [`ExecSession::claim`]. The caller must either read the streams to their end and call
    /// [`Daemon::note_exec_end`], or call [`Daemon::follow_exec`].
    pub fn start_claimed_exec<'a>(
        &'a self,
        container: &'a Container,
        session: &'a ExecSession,
        streams: Streams,
    ) -> BoxFuture<'a, Result<SessionStream>> {
        Box::pin(async move {
            let not_started = |_: &Error| self.note_exec_end(container, session, 126);
            let program = container.running_program().inspect_err(not_started)?;
            let size = *session.console_size.lock().expect("no code panics holding it");
            let record = container.record().clone();
            let process = self
                .process(&record, |context| context.exec(&record, &session.config, size))
                .inspect_err(not_started)?;
            let action = format!("exec_start: {}", action_text(session));
            self.emit_container_with(container, &action, &[("execID", &session.id)]);
            let exec = ExecSpec { id: session.id.clone(), process, stdin: streams.stdin };
            let started = match exec.process.cwd.starts_with('/') || exec.process.cwd.is_empty() {
                true => program.exec(exec, streams).await,
                false => Err(RuntimeError::Start { code: 126, message: failure::RELATIVE_CWD.into() }),
            };
            match started {
                Ok((pid, stream)) => {
                    session.state().pid = pid;
                    stream.ok_or_else(|| Error::internal("the exec session has no stream"))
                }
                Err(error) => {
                    let code =
                        if matches!(&error, RuntimeError::Start { code: 127, .. }) { 127 } else { 126 };
                    self.note_exec_end(container, session, code);
                    Err(exec_failure(error))
                }
            }
        })
    }

    /// Records a session's exit code.
    pub fn note_exec_end(&self, container: &Container, session: &ExecSession, code: i32) {
        {
            let mut state = session.state();
            if state.exit_code.is_some() {
                return;
            }
            state.running = false;
            state.exit_code = Some(code);
        }
        let code = code.to_string();
        self.emit_container_with(container, "exec_die", &[("execID", &session.id), ("exitCode", &code)]);
    }

    /// Runs a session to its end without a client. At most `limit` bytes of its output go to `kept`.
    pub(crate) async fn run_exec(
        &self,
        container: &Container,
        session: &ExecSession,
        limit: usize,
        kept: &mut Vec<u8>,
    ) -> Result<i32> {
        let stream = self.start_exec(container, session).await?;
        self.drain_exec(container, session, stream, limit, kept).await
    }

    async fn drain_exec(
        &self,
        container: &Container,
        session: &ExecSession,
        mut stream: SessionStream,
        limit: usize,
        kept: &mut Vec<u8>,
    ) -> Result<i32> {
        loop {
            match stream.output.next().await {
                Ok(Chunk::Stdout(bytes) | Chunk::Stderr(bytes)) => {
                    let room = limit.saturating_sub(kept.len()).min(bytes.len());
                    kept.extend_from_slice(&bytes[..room]);
                }
                Ok(Chunk::Exit(exit)) => {
                    self.note_exec_end(container, session, exit.code);
                    return Ok(exit.code);
                }
                Err(error) => {
                    self.note_exec_end(container, session, 137);
                    return Err(error.into());
                }
            }
        }
    }

    /// Ends all sessions after the container's program has exited. Sessions that never started are discarded.
    pub(crate) fn end_execs(&self, container: &Container) {
        let mut execs = container.execs.lock().expect("no code panics holding it");
        let sessions: Vec<_> = execs.values().cloned().collect();
        let mut all = self.execs.lock().expect("no code panics holding it");
        for unstarted in sessions.iter().filter(|session| !session.state().started) {
            execs.remove(&unstarted.id);
            all.remove(&unstarted.id);
        }
        drop((execs, all));
        for session in sessions {
            let running = session.state().running;
            if running {
                self.note_exec_end(container, &session, 137);
            }
        }
    }

    pub(crate) fn forget_execs(&self, container: &Container) {
        let own = std::mem::take(&mut *container.execs.lock().expect("no code panics holding it"));
        let mut all = self.execs.lock().expect("no code panics holding it");
        for id in own.keys() {
            all.remove(id);
        }
    }
}

/// Formats a session's command for events: the program, a space and the arguments. The space is present even if there
/// are no arguments.
fn action_text(session: &ExecSession) -> String {
    let (program, arguments) = session.config.cmd.split_first().expect("checked when it was made");
    format!("{program} {}", arguments.join(" "))
}

fn check_can_exec(record: &Record, shown: &str) -> Result<()> {
    if record.state.is_paused() {
        return Err(Error::conflict(format!(
            "Container {shown} is paused, unpause the container before exec"
        )));
    }
    record.check_alive()
}

fn exec_failure(error: RuntimeError) -> Error {
    match error {
        RuntimeError::Start { message, .. } => failure::of_exec(message),
        other => other.into(),
    }
}

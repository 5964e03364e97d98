//! Further processes in running containers.

use std::sync::{Arc, Mutex};

use engine_api::container::ExecConfig;
use engine_core::record::Record;
use engine_core::{Error, Result, failure};
use engine_host::random;
use engine_runtime::spec::ExecSpec;
use engine_runtime::{Chunk, RuntimeError, SessionStream, Streams};
use serde_json::{Value, json};

use super::Daemon;
use super::container::Container;

/// How many finished sessions of a container can be inspected.
const KEPT: usize = 128;

/// One exec session.
pub(crate) struct ExecSession {
    pub(crate) id: String,
    pub(crate) container: String,
    pub(crate) config: ExecConfig,
    /// Who runs it: the exec's own word or the container's.
    user: String,
    /// Said at the start, after the session was made.
    console_size: Mutex<Option<[u16; 2]>>,
    state: Mutex<ExecState>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ExecState {
    pub(crate) started: bool,
    pub(crate) running: bool,
    pub(crate) exit_code: Option<i32>,
    pub(crate) pid: i32,
}

impl ExecSession {
    fn state(&self) -> std::sync::MutexGuard<'_, ExecState> {
        self.state.lock().expect("no code panics holding it")
    }

    pub(crate) fn json(&self) -> Value {
        let state = self.state().clone();
        let mut body = json!({
            "ID": self.id,
            "Running": state.running,
            "ExitCode": state.exit_code,
            "ProcessConfig": {
                "tty": self.config.tty,
                "entrypoint": self.config.cmd.first(),
                "arguments": self.config.cmd.get(1..).unwrap_or_default(),
                "privileged": self.config.privileged,
            },
            "OpenStdin": self.config.attach_stdin,
            "OpenStderr": self.config.attach_stderr,
            "OpenStdout": self.config.attach_stdout,
            "CanRemove": false,
            "ContainerID": self.container,
            "DetachKeys": "",
            "Pid": state.pid,
        });
        if !self.user.is_empty() {
            body["ProcessConfig"]["user"] = self.user.as_str().into();
        }
        body
    }

    pub(crate) fn exit_code(&self) -> Option<i32> {
        self.state().exit_code
    }

    /// Reserves the session's only start for the caller.
    pub(crate) fn claim(&self) -> Result<()> {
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

    /// Rows and columns of the terminal.
    pub(crate) fn set_console_size(&self, size: [u16; 2]) {
        *self.console_size.lock().expect("no code panics holding it") = Some(size);
    }
}

impl Daemon {
    /// `shown` is what the user called the container.
    pub(crate) fn create_exec(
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

    pub(crate) fn find_exec(&self, id: &str) -> Result<Arc<ExecSession>> {
        let found = self.execs.lock().expect("no code panics holding it").get(id).cloned();
        found.ok_or_else(|| Error::missing(format!("No such exec instance: {id}")))
    }

    /// Checks what can be said before the connection is taken over.
    pub(crate) fn check_exec_start(&self, session: &ExecSession) -> Result<Arc<Container>> {
        let container = self.containers.find(&session.container)?;
        check_can_exec(&container.record(), &session.container)?;
        Ok(container)
    }

    /// Runs it. The streams wanted come back; the caller reads them to their end and calls [`Daemon::exec_ended`].
    pub(crate) async fn start_exec(
        &self,
        container: &Container,
        session: &ExecSession,
        streams: Streams,
    ) -> Result<SessionStream> {
        session.claim()?;
        self.start_claimed_exec(container, session, streams).await
    }

    /// The same after [`ExecSession::claim`].
    pub(crate) async fn start_claimed_exec(
        &self,
        container: &Container,
        session: &ExecSession,
        streams: Streams,
    ) -> Result<SessionStream> {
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
                let code = if matches!(&error, RuntimeError::Start { code: 127, .. }) { 127 } else { 126 };
                self.note_exec_end(container, session, code);
                Err(exec_failure(error))
            }
        }
    }

    /// Notes how a session ended.
    pub(crate) fn note_exec_end(&self, container: &Container, session: &ExecSession, code: i32) {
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
        let stream = self.start_exec(container, session, Streams::OUTPUT).await?;
        self.drain_exec(container, session, stream, limit, kept).await
    }

    pub(crate) async fn drain_exec(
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

    /// The container's program has ended, and every session with it. One that never began is forgotten.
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

/// The program, a space, and its arguments: a program without any leaves the space.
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

//! Runs a driver process, reads its output line by line, enforces deadlines, and builds the error if the process exits
//! or hangs.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use machine_cloud::{Call, Timing};
use machine_core::driver::{Cancel, DriverError, ErrorKind};

use crate::lookup::Program;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of calls that create, change or remove a machine.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(1800);
/// Overrides [`CHANGE_TIMEOUT`], in seconds.
const TIMEOUT_VARIABLE: &str = "RMACHINE_DRIVER_TIMEOUT";
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_LINE: u64 = 16 << 20;
const STDERR_LINES: usize = 8;

pub(crate) fn change_timeout() -> Result<Duration, DriverError> {
    let Ok(text) = std::env::var(TIMEOUT_VARIABLE) else { return Ok(CHANGE_TIMEOUT) };
    let invalid = |_| DriverError::check(format!("{TIMEOUT_VARIABLE}: `{text}` is not a number of seconds"));
    text.parse().map(Duration::from_secs).map_err(invalid)
}

/// The context of a call that belongs to no machine.
pub(crate) fn quiet(cancel: &Cancel) -> Call<'_> {
    Call { cancel, observer: None, timing: Timing::DEFAULT }
}

/// A driver's process, killed on drop. Its children are not killed, since they may be virtual machines.
pub(crate) struct Process {
    pub(crate) program: Program,
    pub(crate) stdout: Receiver<String>,
    child: Child,
    stderr: Arc<Mutex<VecDeque<String>>>,
    stderr_reader: JoinHandle<()>,
}

impl Process {
    /// Starts the program with `input` as its whole standard input.
    pub(crate) fn start(
        program: Program,
        variables: &[(&str, &str)],
        input: String,
    ) -> Result<Self, DriverError> {
        let mut command = Command::new(program.path);
        command
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        // The driver gets its own process group, so that Ctrl-C does not kill it before its state is saved.
        let mut child = command.process_group(0).spawn().map_err(|error| {
            DriverError::failed(format!("could not start {}", program.path)).source(error)
        })?;
        let (Some(mut stdin), Some(out), Some(err)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three are pipes")
        };
        // These threads end when their pipe closes.
        thread::spawn(move || stdin.write_all(input.as_bytes()));
        let (sender, stdout) = sync_channel(1024);
        thread::spawn(move || lines(out).try_for_each(|line| sender.send(line)));
        let stderr = Arc::new(Mutex::new(VecDeque::new()));
        let tail = Arc::clone(&stderr);
        let stderr_reader = thread::spawn(move || keep_tail(program, err, &tail));
        Ok(Self { program, stdout, child, stderr, stderr_reader })
    }

    /// Reads the next line of the driver's output. Fails if no line arrives by the deadline `start + limit`.
    pub(crate) fn read_line(
        &mut self,
        cancel: &Cancel,
        during: &str,
        start: Instant,
        limit: Duration,
    ) -> Result<String, DriverError> {
        while start.elapsed() < limit {
            cancel.check()?;
            match self.stdout.recv_timeout(POLL_INTERVAL) {
                Ok(line) => return Ok(line),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(self.exited(during)),
            }
        }
        Err(self.timed_out(during, limit))
    }

    /// Waits briefly for the process to exit by itself.
    pub(crate) fn wait_for_exit(&mut self) -> Option<std::process::ExitStatus> {
        let start = Instant::now();
        loop {
            let status = self.child.try_wait().ok().flatten();
            if status.is_some() && self.stderr_reader.is_finished() || start.elapsed() >= EXIT_TIMEOUT {
                return status;
            }
            thread::sleep(Duration::from_millis(2));
        }
    }

    pub(crate) fn exited(&mut self, during: &str) -> DriverError {
        let status = self.wait_for_exit().map(|status| format!(" ({status})")).unwrap_or_default();
        self.error(&format!("exited during {during}{status}"))
    }

    pub(crate) fn timed_out(&self, during: &str, limit: Duration) -> DriverError {
        let error = self.error(&format!("did not finish {during} within {} s", limit.as_secs()));
        DriverError { kind: ErrorKind::TimedOut, ..error }
    }

    /// Builds an error for a failure of the driver program, including the end of its stderr.
    pub(crate) fn error(&self, what: &str) -> DriverError {
        let stderr = self.stderr.lock().unwrap_or_else(PoisonError::into_inner).clone();
        DriverError::failed(format!("the driver `{}` {what}", self.program.name))
            .evidence(stderr.into())
            .hint(format!("`rmachine --debug …` shows the log of {}", self.program.path))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The child may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn lines(stream: impl Read) -> impl Iterator<Item = String> {
    let mut reader = BufReader::new(stream);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let count = reader.by_ref().take(MAX_LINE).read_until(b'\n', &mut line).ok()?;
        (count > 0).then(|| String::from_utf8_lossy(&line).trim_end().to_owned())
    })
}

fn keep_tail(program: Program, stderr: impl Read, tail: &Mutex<VecDeque<String>>) {
    for line in lines(stderr) {
        tracing::debug!(driver = program.name, line, "driver log");
        let mut tail = tail.lock().unwrap_or_else(PoisonError::into_inner);
        // Go prints the reason for a panic first, then a long stack.
        if tail.len() == STDERR_LINES && !tail[0].starts_with("panic:") {
            tail.pop_front();
        }
        if tail.len() < STDERR_LINES {
            tail.push_back(line);
        }
    }
}

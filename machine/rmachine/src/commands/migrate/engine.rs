//! Runs Docker's client against one engine, and pipes data between two engines. A pipe times out only if it makes no
//! progress.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use machine_control::failure::Failure;
use machine_core::driver::Cancel;

use crate::commands::config::Reach;
use crate::commands::image::push::{client, neutral_client, no_client, wait};

const REPORT_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_OUTPUT: u64 = 16 << 20;

pub(super) struct Engine {
    client: Box<dyn Fn() -> Command>,
    timeout: Duration,
}

/// A client that is killed when it is dropped.
struct Process {
    child: Child,
    errors: File,
}

impl Engine {
    /// Returns the engine of a context or a URL.
    pub(super) fn named(name: &str, timeout: Duration) -> Self {
        let flag = format!("--{}={name}", if name.contains("://") { "host" } else { "context" });
        let client = move || {
            let mut docker = neutral_client();
            docker.arg(&flag);
            docker
        };
        Self { client: Box::new(client), timeout }
    }

    pub(super) fn of_machine(reach: Reach, timeout: Duration) -> Self {
        Self { client: Box::new(move || client(&reach)), timeout }
    }

    /// Returns the id of the image behind each tag.
    pub(super) fn tags(&self) -> Result<BTreeMap<String, String>, Failure> {
        let lines = self.lines(&["images", "--no-trunc", "--format", "{{.Repository}}:{{.Tag}} {{.ID}}"])?;
        let tagged = lines.iter().filter(|line| !line.contains("<none>")).filter_map(|it| it.split_once(' '));
        Ok(tagged.map(|(tag, id)| (tag.to_owned(), id.to_owned())).collect())
    }

    /// Runs a command and returns its output lines.
    pub(super) fn lines(&self, words: &[&str]) -> Result<Vec<String>, Failure> {
        self.lines_with(words, Stdio::null())
    }

    /// Creates an image without files, and returns its id.
    pub(super) fn import_empty_image(&self) -> Result<String, Failure> {
        let archive = tempfile::tempfile().map_err(no_file)?;
        // Two blocks of zeros end a tar archive.
        archive.set_len(1024).map_err(no_file)?;
        Ok(self.lines_with(&["import", "-"], archive.into())?.concat())
    }

    fn lines_with(&self, words: &[&str], input: Stdio) -> Result<Vec<String>, Failure> {
        Ok(text(&self.output(words, input)?)?.lines().map(str::to_owned).collect())
    }

    /// Runs a command, and returns a temporary file with its output.
    pub(super) fn output(&self, words: &[&str], input: Stdio) -> Result<File, Failure> {
        let output = tempfile::tempfile().map_err(no_file)?;
        self.spawn(words, input, output.try_clone().map_err(no_file)?.into())?.finish(self.timeout)?;
        Ok(output)
    }

    /// Runs the Docker command `read` against this engine, and pipes its output into the Docker command `write`, which
    /// runs against `target`. Returns the number of bytes transferred.
    pub(super) fn pipe(
        &self,
        read: &[&str],
        target: &Self,
        write: &[&str],
        cancel: &Cancel,
        report: &dyn Fn(u64),
    ) -> Result<u64, Failure> {
        let mut reader = self.spawn(read, Stdio::null(), Stdio::piped())?;
        let mut writer = target.spawn(write, Stdio::piped(), Stdio::null())?;
        let from = reader.child.stdout.take().expect("it is piped");
        let to = writer.child.stdin.take().expect("it is piped");
        let count = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&count);
        // The thread ends when either process exits.
        let copier = thread::spawn(move || copy(from, to, &counter));
        let mut bytes = 0;
        let mut progressed = Instant::now();
        let mut reported = Instant::now();
        while !copier.is_finished() {
            cancel.check()?;
            let before = std::mem::replace(&mut bytes, count.load(Ordering::Relaxed));
            if bytes > before {
                progressed = Instant::now();
            } else if progressed.elapsed() > self.timeout {
                return Err(no_client(&io::ErrorKind::TimedOut.into()));
            }
            if reported.elapsed() >= REPORT_INTERVAL {
                report(bytes);
                reported = Instant::now();
            }
            thread::sleep(POLL_INTERVAL);
        }
        let copied = copier.join().expect("copying does not panic");
        // Begin with the process that failed first, because its error explains the failure.
        for process in if copied.is_ok() { [reader, writer] } else { [writer, reader] } {
            process.finish(self.timeout)?;
        }
        copied.map_err(|error| Failure::because("the transfer broke off", &error))?;
        Ok(count.load(Ordering::Relaxed))
    }

    fn spawn(&self, words: &[&str], input: Stdio, output: Stdio) -> Result<Process, Failure> {
        let errors = tempfile::tempfile().map_err(no_file)?;
        let mut docker = (self.client)();
        docker.args(words).env_remove("DOCKER_DEFAULT_PLATFORM");
        docker.stdin(input).stdout(output).stderr(errors.try_clone().map_err(no_file)?);
        Ok(Process { child: docker.spawn().map_err(|error| no_client(&error))?, errors })
    }
}

impl Process {
    fn finish(mut self, timeout: Duration) -> Result<(), Failure> {
        let status = wait(&mut self.child, timeout).map_err(|error| no_client(&error))?;
        match text(&self.errors)?.trim() {
            _ if status.success() => Ok(()),
            "" => Err(Failure::new(format!("`docker` ended with {status}"))),
            message => Err(Failure::new(message)),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Usually the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn copy(mut from: impl Read, mut to: impl Write, count: &AtomicU64) -> io::Result<()> {
    loop {
        match io::copy(&mut from.by_ref().take(64 << 10), &mut to)? {
            0 => return Ok(()),
            bytes => count.fetch_add(bytes, Ordering::Relaxed),
        };
    }
}

fn text(mut file: &File) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    file.rewind().and_then(|()| file.take(MAX_OUTPUT).read_to_end(&mut bytes)).map_err(no_file)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) fn no_file(error: io::Error) -> Failure {
    Failure::because(format!("could not use a file in {}", std::env::temp_dir().display()), &error)
}

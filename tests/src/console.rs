//! Types into `rmachine console` or another command, and reads its output.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::Workstation;

const LIMIT: Duration = Duration::from_secs(120);

/// A running command. Dropping it kills the command, and prints its output.
pub struct Console {
    command: Child,
    output: tempfile::NamedTempFile,
    /// Bytes of the output that were matched already.
    seen: usize,
    limit: Duration,
}

impl Console {
    /// Attaches to a machine.
    ///
    /// # Errors
    /// rmachine does not start or connect.
    pub fn attach(here: &Workstation, machine: &str) -> Result<Self> {
        let mut console = Self::of(&mut here.command(&["console", machine]), LIMIT)?;
        console.expect("connected to")?;
        Ok(console)
    }

    /// Starts any command. `limit` is the timeout of each later wait.
    ///
    /// # Errors
    /// The command cannot be started.
    pub fn of(command: &mut Command, limit: Duration) -> Result<Self> {
        let output = tempfile::NamedTempFile::new()?;
        command
            .stdin(Stdio::piped())
            .stdout(output.as_file().try_clone()?)
            .stderr(output.as_file().try_clone()?);
        Ok(Self { command: command.spawn()?, output, seen: 0, limit })
    }

    /// Types `keys`, and waits for `reply`.
    ///
    /// # Errors
    /// The reply does not come.
    pub fn answer(&mut self, keys: &str, reply: &str) -> Result<()> {
        self.press(keys)?;
        self.expect(reply)
    }

    /// Waits until `text` appears in the output that follows the previous match.
    ///
    /// # Errors
    /// The text does not appear within the limit.
    pub fn expect(&mut self, text: &str) -> Result<()> {
        self.hold("", text)
    }

    /// Repeats `key` until `text` appears.
    ///
    /// # Errors
    /// The text does not appear within the limit.
    pub fn hold(&mut self, key: &str, text: &str) -> Result<()> {
        let start = Instant::now();
        loop {
            let is_running = self.command.try_wait()?.is_none();
            let bytes = std::fs::read(&self.output)?;
            let rest = &bytes[self.seen..];
            if let Some(at) = rest.windows(text.len()).position(|window| window == text.as_bytes()) {
                self.seen += at + text.len();
                return Ok(());
            }
            ensure!(
                is_running && start.elapsed() < self.limit,
                "no {text:?} in {:?}",
                String::from_utf8_lossy(rest)
            );
            self.press(key)?;
            std::thread::sleep(Duration::from_millis(15));
        }
    }

    fn press(&mut self, keys: &str) -> Result<()> {
        Ok(self.command.stdin.as_mut().context("no input")?.write_all(keys.as_bytes())?)
    }

    /// Presses Ctrl-] to detach from the console, and waits for the command to succeed.
    ///
    /// # Errors
    /// The command fails.
    pub fn leave(mut self) -> Result<()> {
        self.answer("\x1d", "left the console")?;
        self.succeed()
    }

    /// Waits for the command to end.
    ///
    /// # Errors
    /// The command fails, or does not exit in time.
    pub fn succeed(mut self) -> Result<()> {
        crate::eventually("the command ends", self.limit, || !matches!(self.command.try_wait(), Ok(None)))?;
        ensure!(self.command.wait()?.success(), "the command failed");
        Ok(())
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.command.kill();
        let _ = self.command.wait();
        eprintln!(
            "{}",
            String::from_utf8_lossy(&std::fs::read(&self.output).unwrap_or_default()).replace('\x1b', "")
        );
    }
}

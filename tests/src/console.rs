//! A user at `rmachine console`, who types and reads.

use std::io::Write as _;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::Workstation;

const LIMIT: Duration = Duration::from_secs(120);

/// An attached `rmachine console`. Dropping it ends the command.
pub struct Console {
    command: Child,
    output: tempfile::NamedTempFile,
    /// Bytes of the output that were matched already.
    seen: usize,
}

impl Console {
    /// Attaches to a machine.
    ///
    /// # Errors
    /// rmachine does not start or connect.
    pub fn attach(here: &Workstation, machine: &str) -> Result<Self> {
        let output = tempfile::NamedTempFile::new()?;
        let mut command = here.command(&["console", machine]);
        command
            .stdin(Stdio::piped())
            .stdout(output.as_file().try_clone()?)
            .stderr(output.as_file().try_clone()?);
        let mut console = Self { command: command.spawn()?, output, seen: 0 };
        console.expect("connected to")?;
        Ok(console)
    }

    /// Types `keys`, and waits for `reply`.
    ///
    /// # Errors
    /// The reply does not come.
    pub fn answer(&mut self, keys: &str, reply: &str) -> Result<()> {
        self.press(keys)?;
        self.expect(reply)
    }

    /// Waits until `text` appears after all that was matched before.
    ///
    /// # Errors
    /// It does not.
    pub fn expect(&mut self, text: &str) -> Result<()> {
        self.hold("", text)
    }

    /// Repeats `key` until `text` appears.
    ///
    /// # Errors
    /// It does not.
    pub fn hold(&mut self, key: &str, text: &str) -> Result<()> {
        let start = Instant::now();
        loop {
            let bytes = std::fs::read(&self.output)?;
            let rest = &bytes[self.seen..];
            if let Some(at) = rest.windows(text.len()).position(|window| window == text.as_bytes()) {
                self.seen += at + text.len();
                return Ok(());
            }
            ensure!(start.elapsed() < LIMIT, "no {text:?} in {:?}", String::from_utf8_lossy(rest));
            self.press(key)?;
            std::thread::sleep(Duration::from_millis(15));
        }
    }

    fn press(&mut self, keys: &str) -> Result<()> {
        Ok(self.command.stdin.as_mut().context("no input")?.write_all(keys.as_bytes())?)
    }

    /// Presses the escape key, and waits for the command to succeed.
    ///
    /// # Errors
    /// It fails.
    pub fn leave(mut self) -> Result<()> {
        self.answer("\x1d", "left the console")?;
        ensure!(self.command.wait()?.success(), "rmachine console failed");
        Ok(())
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.command.kill();
        let _ = self.command.wait();
    }
}

//! A task of xtask at idle priority. Tests wait a lot: builds use what they leave of the processors.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cargo;

/// A running `cargo xtask TASK`. Dropping it ends the task.
pub(crate) struct Background {
    task: &'static str,
    log: PathBuf,
    child: Child,
}

impl Background {
    /// Its output goes to `target/TASK.log`.
    pub(crate) fn start(task: &'static str) -> Result<Self> {
        let log = cargo::target_dir().join(task).with_extension("log");
        let file = File::create(&log).with_context(|| format!("could not create {}", log.display()))?;
        // This program, even if cargo has built another one in its place meanwhile.
        let own = format!("/proc/{}/exe", std::process::id());
        let mut command = Command::new("chrt");
        command.args(["--idle", "0", &own, task]);
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        Ok(Self { task, log, child: command.spawn().context("could not start `chrt`")? })
    }

    /// Waits for its end and prints its output.
    pub(crate) fn finish(mut self) -> Result<()> {
        let status = self.child.wait().with_context(|| format!("could not wait for `{}`", self.task))?;
        eprint!("{}", std::fs::read_to_string(&self.log).unwrap_or_default());
        ensure!(status.success(), "`cargo xtask {}` ended with {status}", self.task);
        Ok(())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

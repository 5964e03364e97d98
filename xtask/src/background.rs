//! Runs an xtask task at idle priority, so that builds use the CPU time during which tests wait.

use std::fs::File;
use std::io::PipeWriter;
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};

use crate::cargo;

/// The script that runs a task in a low-priority session. The priority is set for a whole session because Linux first
/// divides the CPU between sessions, and each QEMU has its own session. Ctrl-C does not reach the new session, so the
/// script instead kills the task and its compilers when standard input closes.
const IN_SESSION: &str = r#"[ ! -e /proc/self/autogroup ] || echo 19 >/proc/self/autogroup
exec 3<&0 </dev/null; { cat <&3; kill 0; } & exec chrt --idle 0 "$@" 3<&-"#;

/// A running `cargo xtask TASK`. Dropping it ends the task.
pub(crate) struct Background {
    task: &'static str,
    log: PathBuf,
    child: Child,
    _input: PipeWriter,
}

impl Background {
    /// Starts a task, whose output goes to `target/TASK.log`.
    pub(crate) fn start(task: &'static str) -> Result<Self> {
        let log = cargo::target_dir().join(task).with_extension("log");
        let file = File::create(&log).with_context(|| format!("could not create {}", log.display()))?;
        // This path refers to the running executable, even if cargo has since replaced the file.
        let own = format!("/proc/{}/exe", std::process::id());
        let (reader, writer) = std::io::pipe()?;
        let mut command = Command::new("setsid");
        command.args(["sh", "-c", IN_SESSION, "sh", &own, task]);
        command.stdin(reader).stdout(file.try_clone()?).stderr(file);
        Ok(Self { task, log, child: command.spawn().context("could not start `setsid`")?, _input: writer })
    }

    /// Waits for the task to end, and prints its output.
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

//! Runs DRBD's programs. The image has no dynamic loader at the usual path, so they are started through their own.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdout, Command};

use crate::{Error, failed_to};

const DIRECTORY: &str = "/usr/lib/drbd";
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether this host has DRBD's programs, and with them the kernel modules. Nothing is loaded.
pub fn is_available() -> bool {
    Path::new(DIRECTORY).join("handler").exists()
}

/// Loads the kernel module, whose options in the image name our handler.
pub(crate) async fn load_module() -> Result<(), Error> {
    if !Path::new("/proc/drbd").exists() {
        output(Command::new("modprobe").arg("drbd"), "modprobe drbd").await?;
    }
    Ok(())
}

/// Runs a command line whose words contain no spaces, and returns its output.
pub(crate) async fn run(line: &str) -> Result<String, Error> {
    output(&mut command(line), line).await
}

fn command(line: &str) -> Command {
    let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let mut command = Command::new(format!("{DIRECTORY}/ld.so"));
    command.args(["--library-path", DIRECTORY, &format!("{DIRECTORY}/{program}")]);
    command.args(arguments.split_whitespace());
    command
}

async fn output(command: &mut Command, line: &str) -> Result<String, Error> {
    let name = Vec::from_iter(line.split(' ').take_while(|word| !word.starts_with("--"))).join(" ");
    let output =
        tokio::time::timeout(TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let output =
        output.map_err(Into::into).flatten().map_err(failed_to::<std::io::Error>(format!("run `{name}`")))?;
    if !output.status.success() {
        let message = Vec::from_iter(String::from_utf8_lossy(&output.stderr).split_whitespace()).join(" ");
        return Err(Error::Command { command: name, code: output.status.code(), message });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The kernel's notifications about one resource.
pub struct Events {
    _child: Child,
    output: ChildStdout,
}

impl Events {
    /// Subscribes to a resource, which need not exist yet. The first notification comes once the subscription holds.
    pub async fn of(resource: &str) -> Result<Self, Error> {
        load_module().await?;
        let mut command = command(&format!("drbdsetup events2 {resource}"));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(failed_to("follow DRBD's events"))?;
        let output = child.stdout.take().expect("the output is piped");
        Ok(Self { _child: child, output })
    }

    /// Waits until the resource may have changed. Returns false if the subscription has ended. Cancel safe.
    pub async fn changed(&mut self) -> bool {
        self.output.read(&mut [0; 4096]).await.is_ok_and(|length| length > 0)
    }
}

//! Starts the file server behind a machine's virtiofs device. The server connects to QEMU by itself, and exits when
//! QEMU does. This module does not know which files the server provides.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use machine_core::directory::{DEVICE_SOCKET, SERVER_LOG, SERVER_SOCKET};
use machine_core::driver::{DriverError, MachineDir};
use scaled_timeout::scaled;
use serde_json::{Value, json};

use crate::control::qmp_timeout;
use crate::directories::DEVICE;
use crate::qmp::Qmp;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A file server that was just started.
pub(crate) struct FileServer {
    process: Child,
}

/// Starts the file server `command`. Its socket is already listening when this returns, so no client has to wait for
/// the socket to appear.
pub(crate) fn start(command: &[OsString], machine: &MachineDir) -> Result<FileServer, DriverError> {
    let spawn = || {
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::NotFound)?;
        // It is fine if the socket does not exist.
        let _ = fs::remove_file(machine.dir.join(SERVER_SOCKET));
        let listener = with_short_path(machine, SERVER_SOCKET, UnixListener::bind)?;
        let log =
            OpenOptions::new().create(true).append(true).mode(0o600).open(machine.dir.join(SERVER_LOG))?;
        let mut server = Command::new(program);
        server.args(arguments).current_dir(&machine.dir);
        // The pipe breaks when this process exits, which tells the server to stop waiting for QEMU.
        server.stdin(OwnedFd::from(listener)).stdout(Stdio::piped()).stderr(log).spawn()
    };
    spawn().map(|process| FileServer { process }).map_err(|error| {
        DriverError::failed(format!("could not start the file server of machine `{}`", machine.name))
            .source(error)
    })
}

impl FileServer {
    /// Runs the `qemu` command and waits until QEMU detaches. QEMU detaches only after this file server has connected
    /// to it.
    pub(crate) fn accompany(mut self, qemu: &mut Command, machine: &MachineDir) -> io::Result<ExitStatus> {
        let mut run = || -> io::Result<ExitStatus> {
            let mut qemu = qemu.spawn()?;
            loop {
                if let Some(status) = qemu.try_wait()? {
                    return Ok(status);
                }
                if self.process.try_wait()?.is_some() {
                    // A connection that ends at once makes QEMU give up instead of waiting forever.
                    let _ = with_short_path(machine, DEVICE_SOCKET, UnixStream::connect);
                }
                thread::sleep(POLL_INTERVAL);
            }
        };
        let status = run();
        self.detach_if(status.as_ref().is_ok_and(ExitStatus::success));
        status
    }

    fn detach_if(mut self, is_needed: bool) {
        if !is_needed {
            // The file server may already have exited.
            let _ = self.process.kill();
        }
        // Reap the process, so that a long-running caller does not accumulate zombies.
        thread::spawn(move || self.process.wait());
    }
}

/// Whether QEMU's output blames virtiofs, so that a start without it may work.
pub(crate) fn is_unsupported(output: &[String]) -> bool {
    output.iter().any(|line| ["vhost", "memfd", "memory-backend"].iter().any(|word| line.contains(word)))
}

/// Whether a file server is connected; `None` if the machine has no virtiofs device.
pub(crate) fn is_connected(qmp: &mut Qmp) -> Result<Option<bool>, DriverError> {
    let all = execute(qmp, "query-chardev")?;
    let device = all.as_array().into_iter().flatten().find(|chardev| chardev["label"] == DEVICE);
    Ok(device.map(|device| !device["filename"].as_str().unwrap_or_default().starts_with("disconnected:")))
}

/// Returns whether the machine has a virtiofs device, and starts a new file server if the previous one has exited.
pub(crate) fn ensure(command: &[OsString], qmp: &mut Qmp, machine: &MachineDir) -> Result<bool, DriverError> {
    match is_connected(qmp)? {
        Some(false) => {}
        connected => return Ok(connected.is_some()),
    }
    // Pause the machine while the new file server connects, because QEMU hands the queues to the server when the
    // machine resumes. If no server was connected at the pause, QEMU rewinds the queues to the first unanswered
    // request.
    let was_running = execute(qmp, "query-status")?["running"] == true;
    execute(qmp, "stop")?;
    let result = start(command, machine).and_then(|server| {
        let result = wait_for_connection(qmp, machine);
        server.detach_if(result.is_ok());
        result
    });
    if was_running {
        execute(qmp, "cont")?;
    }
    result.map(|()| true)
}

fn wait_for_connection(qmp: &mut Qmp, machine: &MachineDir) -> Result<(), DriverError> {
    let start = Instant::now();
    while is_connected(qmp)? == Some(false) {
        if start.elapsed() > scaled(CONNECT_TIMEOUT) {
            let name = &machine.name;
            return Err(DriverError::failed(format!("the file server of machine `{name}` did not start"))
                .hint(format!(
                    "see {}, then `rmachine restart {name}`",
                    machine.dir.join(SERVER_LOG).display()
                )));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn execute(qmp: &mut Qmp, command: &str) -> Result<Value, DriverError> {
    qmp.execute(command, json!({}), qmp_timeout())
        .map_err(|error| DriverError::failed("could not check the machine's file server").source(error))
}

/// Calls `call` with a short path to a socket, since the real path may exceed the kernel's limit.
fn with_short_path<T>(machine: &MachineDir, name: &str, call: fn(String) -> io::Result<T>) -> io::Result<T> {
    let dir = workstation_os::SocketDir::open(&machine.dir)?;
    call(dir.path(name))
}

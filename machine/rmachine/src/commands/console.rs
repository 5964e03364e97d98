//! `rmachine console`: attaches this terminal to the serial console of a local machine.
//!
//! The hypervisor writes the serial log itself, whether or not a client is attached.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use machine_control::context::Context;
use machine_control::drivers;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, name_or_default, paused};
use machine_core::files;
use machine_types::State;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::commands::ssh::RawTerminal;

/// The key that detaches from the console: Ctrl-], as in telnet and `virsh console`.
const ESCAPE: u8 = 0x1d;
/// After the end of piped input, output is shown until it pauses for this many milliseconds.
const QUIET: u16 = 2000;
const WAIT_LIMIT: Duration = Duration::from_secs(600);
const STATE_LIMIT: Duration = Duration::from_secs(10);

/// Flags of `console`.
#[derive(Debug, Args)]
pub(crate) struct Console {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Wait for a stopped machine to start, for example to reach its boot menu
    #[arg(long, short)]
    wait: bool,
}

pub(crate) fn run(context: &Context, args: &Console) -> Result<ExitCode, Failure> {
    let name = name_or_default(context, args.name.as_ref())?;
    let machine = Machine::load(context, &name)?;
    let socket = drivers::console(machine.kind.info().name).map_err(|place| {
        Failure::new(format!("the console of machine `{name}` is not on this workstation")).hint(place)
    })?;
    if matches!(machine.state(STATE_LIMIT)?, State::Paused) {
        return Err(paused(&name));
    }
    let failed =
        |error: io::Error| Failure::because(format!("could not use the console of machine `{name}`"), &error);
    let limit = if args.wait { WAIT_LIMIT } else { Duration::ZERO };
    let Some(console) = connect(&machine.place.dir, socket, limit).map_err(failed)? else {
        return Err(Failure::new(format!("machine `{name}` is not running")).hint(format!(
            "start it with `rmachine start {name}`; with --wait, this command waits for that"
        )));
    };
    // The hypervisor serves one client, and would leave a second one waiting without a word.
    let claim = File::options().append(true).open(machine.place.dir.join(files::SERIAL)).map_err(failed)?;
    if matches!(claim.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
        return Err(Failure::new(format!("the console of machine `{name}` is in use"))
            .hint(format!("end the other session, or watch with `rmachine logs -f {name}`")));
    }
    eprintln!("connected to `{name}`: press Enter for a login, and Ctrl-] to leave");
    let raw = if io::stdin().is_terminal() { RawTerminal::enter().ok() } else { None };
    let is_open = relay(&console);
    drop(raw);
    eprintln!("\n{}", if is_open.map_err(failed)? { "left the console" } else { "the machine has stopped" });
    Ok(ExitCode::SUCCESS)
}

/// Connects to a console's socket. Returns `None` if nothing listens within `limit`.
fn connect(dir: &Path, socket: &str, limit: Duration) -> io::Result<Option<UnixStream>> {
    let dir = workstation_os::SocketDir::open(dir)?;
    let start = Instant::now();
    loop {
        match UnixStream::connect(dir.path(socket)) {
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {}
            result => return result.map(Some),
        }
        if start.elapsed() >= limit {
            return Ok(None);
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Copies both ways until the user leaves (`true`) or the machine ends (`false`).
fn relay(mut console: &UnixStream) -> io::Result<bool> {
    // Read standard input without a buffer, so that `poll` sees all unread input.
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut buffer = [0_u8; 4096];
    let mut typed = Vec::<u8>::new();
    let mut has_input = true;
    // A guest that does not read must not block the escape key.
    console.set_nonblocking(true)?;
    loop {
        let wanted =
            if typed.is_empty() { PollFlags::POLLIN } else { PollFlags::POLLIN | PollFlags::POLLOUT };
        let mut fds = [PollFd::new(console.as_fd(), wanted), PollFd::new(input.as_fd(), PollFlags::POLLIN)];
        let reads_input = has_input && (typed.len() < buffer.len() || input.is_terminal());
        let limit = if has_input { PollTimeout::NONE } else { PollTimeout::from(QUIET) };
        match poll(&mut fds[..1 + usize::from(reads_input)], limit) {
            Ok(0) => return Ok(true),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        let mut leaves = false;
        if fds[1].any() == Some(true) {
            let length = input.read(&mut buffer)?;
            has_input = length > 0;
            leaves = buffer[..length].contains(&ESCAPE);
            typed.extend(buffer[..length].iter().take_while(|byte| **byte != ESCAPE));
        }
        // Write errors are ignored, because the read below detects a machine that has stopped.
        let written = if typed.is_empty() { 0 } else { console.write(&typed).unwrap_or(0) };
        typed.drain(..written);
        match console.read(&mut buffer) {
            Ok(0) => return Ok(false),
            Ok(length) => io::stdout().write_all(&buffer[..length]).and_then(|()| io::stdout().flush())?,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(false),
            Err(error) => return Err(error),
        }
        if leaves {
            return Ok(true);
        }
    }
}

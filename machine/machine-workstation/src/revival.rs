//! Starts a local machine's background processes again when they die: the companion of its ports, its file server and
//! the server of its socket.
//!
//! A process that was killed leaves a socket that refuses connections, whereas one that was retired leaves none. The
//! machine's watcher looks for such sockets. It leaves the repair to a new process, which can wait for the machine's
//! lock, and which gets the machine's present name.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use machine_control::background::{SIGNALS, hypervisor_pid};
use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::{Failure, warn};
use machine_control::machine::{Machine, READY_LIMIT, locked};
use machine_control::progress::Silent;
use machine_core::binds::{is_used, mounted_by};
use machine_core::directory::SERVER_SOCKET;
use machine_core::files;
use machine_types::MachineName;
use nix::sys::signal::SigSet;

use crate::{autostart, directories, ports, socket};

/// The sockets of the processes, in the machine's directory.
const SOCKETS: [&str; 3] = [ports::SOCKET, SERVER_SOCKET, socket::FILE];
/// How long a process stays dead before it is first replaced. At a logout, QEMU gets its signal within this time.
const FIRST_DELAY: Duration = Duration::from_secs(2);
const LONGEST_DELAY: Duration = Duration::from_mins(5);
/// How long a start may take to replace a socket of the machine's previous run.
const START_DELAY: Duration = Duration::from_mins(2);
const RESTART_LIMIT: Duration = Duration::from_mins(2);

/// Decides when one process is due to be replaced.
#[derive(Default)]
struct Schedule {
    /// The time of the next attempt, while the process is dead.
    due: Option<Instant>,
    /// The delay before that attempt, or `None` until the process has been seen alive or been replaced.
    delay: Option<Duration>,
}

impl Schedule {
    /// Takes an observation, and returns whether to replace the process now.
    fn is_due(&mut self, is_dead: bool, now: Instant) -> bool {
        if !is_dead {
            *self = Self { due: None, delay: Some(FIRST_DELAY) };
            return false;
        }
        if now < *self.due.get_or_insert(now + self.delay.unwrap_or(START_DELAY)) {
            return false;
        }
        let delay = (self.delay.unwrap_or(FIRST_DELAY) * 2).min(LONGEST_DELAY);
        *self = Self { due: Some(now + delay), delay: Some(delay) };
        true
    }
}

/// Checks the processes at each of the watcher's `rounds`. The working directory is the machine's.
pub(crate) fn keep_alive(program: &Path, rounds: &Receiver<()>) {
    let mut schedules: [Schedule; 3] = Default::default();
    for () in rounds {
        let mut is_due = false;
        for (schedule, socket) in schedules.iter_mut().zip(SOCKETS) {
            let is_dead =
                UnixStream::connect(socket).is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused);
            is_due |= schedule.is_due(is_dead, Instant::now());
        }
        if is_due {
            // The schedule repeats an attempt that fails.
            let _ = call(program);
        }
    }
}

fn call(program: &Path) -> io::Result<()> {
    let dir = std::env::current_dir()?;
    let name = dir.file_name().ok_or(ErrorKind::NotFound)?;
    let store: PathBuf = dir.ancestors().nth(2).ok_or(ErrorKind::NotFound)?.into();
    let log = std::fs::File::options().append(true).open(files::PORTS_LOG);
    let mut command = Command::new(program);
    command.arg("-s").arg(store).args(["watch-machine", "--revive"]).arg(name);
    command.stdin(Stdio::null()).stderr(log.map_or_else(|_| Stdio::null(), Stdio::from));
    command.status().map(drop)
}

/// Starts those background processes of a running machine that are missing.
pub fn run(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    // The watcher blocks these signals, but the companion and the socket's server must end at a logout.
    SigSet::from_iter(SIGNALS).thread_unblock().expect("the mask is valid");
    autostart::session::stay();
    let (mut machine, _lock) = locked(context, name)?;
    if hypervisor_pid(&machine).is_some() {
        repair(context, &mut machine);
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts the missing background processes of a running machine, including its watcher. Failures are printed as
/// warnings. The caller holds the machine's lock.
pub fn repair(context: &Context, machine: &mut Machine) {
    warn(socket::ensure(context, machine));
    if hypervisor_pid(machine).is_none() {
        return;
    }
    warn(ports::ensure(context, machine));
    // Every call of a local driver replaces a missing watcher.
    warn(machine.drive(context, &Silent, READY_LIMIT, |_, _| Ok(())));
    match directories::revive(context, machine) {
        Ok(true) => warn(restart_users_of_shares(machine)),
        outcome => warn(outcome.map(drop)),
    }
}

/// Restarts the containers whose mounts belong to the dead file server. A container without a restart policy may be a job
/// that must not run twice, so it is only reported.
fn restart_users_of_shares(machine: &Machine) -> Result<(), Failure> {
    let shares = machine.driver.directories();
    let containers = socket::query(machine, "/containers/json")?;
    for container in containers.as_array().into_iter().flatten() {
        let mounted = mounted_by(container);
        let is_id = |id: &&str| id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let Some(id) = container["Id"].as_str().filter(is_id) else { continue };
        if shares.iter().any(|share| is_used(share, &mounted)) {
            warn(restart(machine, id));
        }
    }
    Ok(())
}

fn restart(machine: &Machine, id: &str) -> Result<(), Failure> {
    let container = socket::query(machine, &format!("/containers/{id}/json"))?;
    if matches!(container["HostConfig"]["RestartPolicy"]["Name"].as_str(), None | Some("" | "no")) {
        return Err(Failure::new(format!(
            "the file server died, so container {} cannot use its shares until you restart it",
            container["Name"]
        )));
    }
    engine::post(&machine.url()?, &machine.place.dir, &format!("/containers/{id}/restart"), RESTART_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a process is replaced that is alive only during the first `alive` seconds.
    fn attempts(alive: u64, seconds: u64) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = Schedule::default();
        (0..seconds)
            .filter(|second| schedule.is_due(*second >= alive, start + Duration::from_secs(*second)))
            .collect()
    }

    #[test]
    fn a_process_that_does_not_return_is_tried_less_and_less_often() {
        assert_eq!(attempts(10, 1200), [12, 16, 24, 40, 72, 136, 264, 520, 820, 1120]);
    }

    #[test]
    fn a_start_has_time_to_replace_the_sockets_of_the_previous_run() {
        assert_eq!(attempts(0, 121), [120]);
    }
}

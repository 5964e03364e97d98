//! Starts a local machine's background processes again when they die: the companion of its ports, its file server and
//! the server of its socket.
//!
//! A process that was killed leaves a socket that refuses connections, whereas one that was retired leaves none. The
//! machine's watcher looks for such sockets. It leaves the repair to a new process, which can wait for the machine's
//! lock, and which gets the machine's present name.
//!
//! A command that holds the machine's lock may be about to start the processes, so nothing counts as dead meanwhile.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use machine_control::background::{SIGNALS, has_watcher, hypervisor_pid};
use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::{Failure, warn};
use machine_control::machine::{Machine, READY_LIMIT, locked};
use machine_control::progress::Silent;
use machine_core::binds::{is_used, mounted_by};
use machine_core::directory::SERVER_SOCKET;
use machine_core::files;
use machine_store::Store;
use machine_types::MachineName;
use nix::sys::signal::SigSet;
use scaled_timeout::scaled;
use workstation_os::connect_in;

use crate::{autostart, directories, ports, socket};

/// The beginning of the warning about dead processes.
pub const UNSERVED: &str = "no process serves";

/// The sockets of the processes, in the machine's directory.
const SOCKETS: [&str; 3] = [ports::SOCKET, SERVER_SOCKET, socket::FILE];
/// How long a process stays dead before it is first replaced. At a logout, QEMU gets its signal within this time.
const FIRST_DELAY: Duration = Duration::from_secs(2);
const LONGEST_DELAY: Duration = Duration::from_mins(5);
/// How long a process that a command has just started may take to open its socket.
const STARTUP: Duration = Duration::from_millis(500);
const RESTART_LIMIT: Duration = Duration::from_mins(2);

/// Decides when one process is due to be replaced.
#[derive(Default)]
struct Schedule {
    /// The time of the next attempt, while the process is dead.
    due: Option<Instant>,
    /// The delay before that attempt, or `None` for the first attempt.
    delay: Option<Duration>,
}

impl Schedule {
    /// Takes an observation, and returns whether to replace the process now.
    fn is_due(&mut self, is_dead: bool, now: Instant) -> bool {
        if !is_dead {
            *self = Self::default();
            return false;
        }
        if now < *self.due.get_or_insert(now + FIRST_DELAY) {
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
        // The directory is looked up in each round, because the machine may be renamed and the store may move.
        let Ok(dir) = std::env::current_dir() else { continue };
        let Some((store, name)) = owner_of(&dir) else { continue };
        let mut is_due = false;
        for (schedule, is_dead) in schedules.iter_mut().zip(dead(&dir, store, &name)) {
            is_due |= schedule.is_due(is_dead, Instant::now());
        }
        if is_due {
            // The schedule repeats an attempt that fails.
            let _ = call(program, store, &name);
        }
    }
}

/// Returns the storage path and the name of the machine with this directory.
fn owner_of(dir: &Path) -> Option<(&Path, MachineName)> {
    Some((dir.ancestors().nth(2)?, dir.file_name()?.to_str()?.parse().ok()?))
}

/// Returns for each of the [`SOCKETS`] of a running machine whether its process is missing.
fn missing(dir: &Path) -> [bool; 3] {
    SOCKETS.map(|socket| match connect_in(dir, socket).map_err(|error| error.kind()) {
        Err(ErrorKind::ConnectionRefused) => true,
        // Every machine needs a companion. It has no socket if the machine's start was interrupted.
        Err(ErrorKind::NotFound) => socket == ports::SOCKET,
        _ => false,
    })
}

/// Returns which processes are [`missing`] while no command works on the machine.
fn dead(dir: &Path, store: &Path, name: &MachineName) -> [bool; 3] {
    let found = missing(dir);
    if found.contains(&true) && is_locked(store, name) { [false; 3] } else { found }
}

fn is_locked(store: &Path, name: &MachineName) -> bool {
    Store::at(store).is_ok_and(|store| store.is_locked(name))
}

/// Returns a warning if a background process of a local machine is dead. That lasts if the watcher has died too.
pub(crate) fn warning(machine: &Machine) -> Option<String> {
    hypervisor_pid(machine)?;
    let name = &machine.record.name;
    let look = || dead(&machine.place.dir, &machine.place.store, name);
    if !look().contains(&true) {
        // A command that holds the machine's lock may be about to start a watcher.
        let is_unwatched = !is_locked(&machine.place.store, name) && !has_watcher(&machine.place.dir);
        return is_unwatched.then(|| {
            format!("{UNSERVED} `{name}` at a logout, so it would lose power: `rmachine start {name}` repairs that")
        });
    }
    std::thread::sleep(scaled(STARTUP));
    let found = ["published ports", "shares", "Docker socket"].into_iter().zip(look());
    let lost = Vec::from_iter(found.filter_map(|(what, is_dead)| is_dead.then_some(what))).join(" and ");
    (!lost.is_empty())
        .then(|| format!("{UNSERVED} the {lost} of `{name}`: `rmachine start {name}` repairs that"))
}

fn call(program: &Path, store: &Path, name: &MachineName) -> io::Result<()> {
    let log = std::fs::File::options().append(true).open(files::PORTS_LOG);
    let mut command = Command::new(program);
    command.arg("-s").arg(store).args(["watch-machine", "--revive", name.as_str()]);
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

/// Starts the missing background processes of a running machine, including its watcher. Returns whether a local
/// machine lacked one. Failures are printed as warnings. The caller holds the machine's lock.
pub fn repair(context: &Context, machine: &mut Machine) -> bool {
    let was_broken = missing(&machine.place.dir).contains(&true) || !has_watcher(&machine.place.dir);
    warn(socket::ensure(context, machine));
    if hypervisor_pid(machine).is_none() {
        return false;
    }
    // Every call of a local driver replaces a missing watcher.
    warn(machine.drive(context, &Silent, READY_LIMIT, |_, _| Ok(())));
    let has_new_server = directories::revive(context, machine);
    // The companion comes second, because it refuses to start while the machine is paused for its new file server.
    warn(ports::ensure(context, machine));
    match has_new_server {
        Ok(true) => warn(restart_users_of_shares(machine)),
        outcome => warn(outcome.map(drop)),
    }
    was_broken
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
    fn a_companion_that_never_started_is_dead_once_no_command_holds_the_machine() {
        let root = tempfile::tempdir().unwrap();
        let store = Store::at(root.path()).unwrap();
        let name: MachineName = "dev".parse().unwrap();
        let dir = store.machine(&name);
        store.make_dir(&dir).unwrap();
        let lock = store.lock_machine(&name, Duration::ZERO, &|| false).unwrap();
        assert_eq!(dead(&dir, root.path(), &name), [false; 3]);
        drop(lock);
        assert_eq!(dead(&dir, root.path(), &name), [true, false, false]);
    }
}

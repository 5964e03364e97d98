//! Shares directories with a machine that lacks virtiofs. Each directory has its own serial port and file server, which
//! is a detached rmachine process that runs as long as the machine does.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use hostos_api::directories::Mount;
use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::machine::Machine;
use machine_control::{background, ssh};
use machine_core::directory::{Directory, SERVER_LOG};
use machine_core::files::directory_socket;
use machine_directories::{Change, Share};
use machine_types::MachineName;
use scaled_timeout::scaled;
use workstation_os::connect_in;

use super::{MOUNT_LIMIT, State, UNIT, closed};
use crate::autostart;

/// How long a server waits for a restarting machine to come back before it exits.
const IDLE: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a server to connect to its machine.
const START_LIMIT: Duration = Duration::from_secs(10);
/// The path of a marker on the machine. If the machine booted without shared directories, the unit that mounts shared
/// directories starts only once this marker exists.
const WANTED: &str = "/run/directories";

/// Returns the path of the file in which a server writes its [`State`]. The server keeps the file locked.
fn state_file(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("directory-{number}.json"))
}

/// Returns the state of a directory's file server.
pub(super) fn state(machine: &Machine, number: u32) -> State {
    let Ok(mut file) = File::open(state_file(&machine.place.dir, number)) else { return State::Off };
    // The file's content is valid only while its server is alive and holds the lock.
    if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return State::Off;
    }
    let mut text = String::new();
    // The file may be unparsable while the server is writing it. Treat that server as not started yet.
    let read = file.read_to_string(&mut text).ok().and_then(|_| serde_json::from_str(&text).ok());
    read.unwrap_or(State::Off)
}

/// Makes a running machine mount a directory whose serial port was just plugged in, and waits for the outcome.
pub(super) fn mount(context: &Context, machine: &Machine, directory: &Directory) -> Result<State, Failure> {
    let name = &machine.record.name;
    ensure(context, machine, directory)?;
    ssh::run_as_root(machine, &format!("mkdir -p {WANTED} && systemctl start {UNIT}")).map_err(
        |failure| {
            Failure::new(format!("machine `{name}` cannot mount directories: {}", failure.message))
                .hint(format!("if its image is an old one, change it with `rmachine upgrade {name}`"))
        },
    )?;
    let start = Instant::now();
    loop {
        let state = state(machine, directory.number);
        if matches!(state, State::Mounted | State::Refused(_)) || start.elapsed() >= MOUNT_LIMIT {
            return Ok(state);
        }
        context.cancel().check()?;
        thread::sleep(POLL_INTERVAL);
    }
}

/// Ensures that the server of a directory is connected to its machine.
pub(super) fn ensure(context: &Context, machine: &Machine, directory: &Directory) -> Result<(), Failure> {
    let dir = &machine.place.dir;
    let number = directory.number;
    let failed = |error: io::Error| {
        Failure::because(format!("could not serve {}", directory.source.display()), &error)
    };
    let log = dir.join(SERVER_LOG);
    let start = Instant::now();
    let mut child = None;
    while state(machine, number) == State::Off {
        context.cancel().check()?;
        if start.elapsed() >= scaled(START_LIMIT) {
            let logged = std::fs::read_to_string(&log).unwrap_or_default();
            return Err(Failure::new(format!(
                "the file server of {} did not start within {} s: {}",
                directory.source.display(),
                scaled(START_LIMIT).as_secs(),
                logged.trim()
            )));
        }
        // A server exits at once if it finds an older server, which may itself be about to exit. Start it again in that
        // case.
        if child
            .as_mut()
            .is_none_or(|child: &mut std::process::Child| matches!(child.try_wait(), Ok(Some(_))))
        {
            let log = OpenOptions::new().create(true).append(true).mode(0o600).open(&log).map_err(failed)?;
            autostart::session::enter();
            let mut command = Command::new(std::env::current_exe().map_err(failed)?);
            command.arg("-s").arg(context.store.root());
            command.args(["serve-directory", machine.record.name.as_str(), &number.to_string()]);
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
            let _shield = background::Shield::raise();
            child = Some(command.spawn().map_err(failed)?);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Runs the server of a directory, until its machine is off.
pub(super) fn run(context: &Context, name: &MachineName, number: u32) -> Result<ExitCode, Failure> {
    let machine = Machine::load(context, name)?;
    let directory = machine.driver.directories().into_iter().find(|directory| directory.number == number);
    let Some(directory) = directory else {
        return Err(Failure::new(format!("machine `{name}` has no directory {number}")));
    };
    let path = state_file(&machine.place.dir, number);
    let failed = |error: io::Error| Failure::because(format!("could not write {}", path.display()), &error);
    let mut options = OpenOptions::new();
    let mut file =
        options.create(true).truncate(false).write(true).mode(0o600).open(&path).map_err(failed)?;
    if file.try_lock().is_err() {
        return Ok(ExitCode::SUCCESS);
    }
    note(&mut file, &State::Off).map_err(failed)?;
    machine_directories::prepare_process();
    let share = share(&machine, &directory);
    let mut alone_since = Instant::now();
    // Once the store was replaced by a copy, the state file and its lock belong to another server.
    let is_linked = |file: &File| file.metadata().is_ok_and(|file| file.nlink() > 0);
    let is_needed = |file: &File| is_linked(file) && machine.place.dir.is_dir() && directory.source.is_dir();
    while alone_since.elapsed() < IDLE && is_needed(&file) {
        if let Ok(stream) = connect_in(&machine.place.dir, &directory_socket(number)) {
            note(&mut file, &State::Connected).map_err(failed)?;
            let result = machine_directories::serve(stream, &share, |change| {
                let state = match change {
                    Change::Mounted => State::Mounted,
                    Change::Refused(reason) => State::Refused(reason),
                };
                if let Err(error) = note(&mut file, &state) {
                    eprintln!("{}: {error}", path.display());
                }
            });
            if let Err(error) = result {
                eprintln!("{}: {}", directory.source.display(), chain(&error));
            }
            note(&mut file, &State::Off).map_err(failed)?;
            alone_since = Instant::now();
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(ExitCode::SUCCESS)
}

fn share(machine: &Machine, directory: &Directory) -> Share {
    Share {
        source: directory.source.clone(),
        mount: Mount {
            target: directory.target.clone(),
            source: format!("workstation:{}", directory.source.display()),
            read_only: directory.read_only,
        },
        hidden: closed(&machine.place.store),
    }
}

fn note(file: &mut File, state: &State) -> io::Result<()> {
    let text = serde_json::to_vec(state)?;
    file.rewind()?;
    file.write_all(&text)?;
    file.set_len(text.len() as u64)
}

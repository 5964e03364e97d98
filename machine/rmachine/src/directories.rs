//! The file server behind a directory that a machine sees: a process of this program's own, detached, that lives as
//! long as the machine runs. Each directory has one, so that a slow disk delays no other.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use hostos_api::directories::Mount;
use machine_core::directory::Directory;
use machine_core::driver::{Event, Observer};
use machine_core::files::directory_socket;
use machine_directories::{Change, Share};
use machine_types::MachineName;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::failure::{Failure, chain};
use crate::machine::Machine;

/// Time for a restarting machine to come back before a server ends.
const IDLE: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For a server to connect to its machine.
const START_LIMIT: Duration = Duration::from_secs(10);
/// Keys of this user that a machine cannot reach through a larger directory, below the home directory.
const KEYS: [&str; 2] = [".ssh", ".gnupg"];

/// Words of the hidden command that is a server.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Name of the machine
    machine: MachineName,
    /// Number of the directory
    number: u32,
}

/// What a server says of itself, in a file that it keeps locked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    /// No server runs, or it has no machine.
    Off,
    /// The machine has not used it yet.
    Connected,
    /// The machine sees the directory.
    Mounted,
    /// The machine cannot mount it, in its own words.
    Refused(String),
}

fn state_file(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("directory-{number}.json"))
}

/// How the server of a directory is.
pub(crate) fn state(machine: &Machine, number: u32) -> State {
    let Ok(mut file) = File::open(state_file(&machine.place.dir, number)) else { return State::Off };
    // What stands in the file is true only while its server lives.
    if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return State::Off;
    }
    let mut text = String::new();
    // A server that is just writing has not done anything yet.
    let read = file.read_to_string(&mut text).ok().and_then(|_| serde_json::from_str(&text).ok());
    read.unwrap_or(State::Off)
}

/// Waits until a directory is what `until` wants; answers what it is then.
pub(crate) fn wait(
    context: &Context,
    machine: &Machine,
    number: u32,
    limit: Duration,
    until: impl Fn(&State) -> bool,
) -> Result<State, Failure> {
    let start = Instant::now();
    loop {
        let state = state(machine, number);
        if until(&state) || start.elapsed() >= limit {
            return Ok(state);
        }
        context.cancel().check()?;
        thread::sleep(POLL_INTERVAL);
    }
}

/// Sees to it that the directories of a machine that was just started are served.
pub(crate) fn ensure_all(
    context: &Context,
    machine: &Machine,
    observer: &dyn Observer,
) -> Result<(), Failure> {
    for directory in machine.driver.directories().iter().filter(|directory| directory.source.is_dir()) {
        // The machine is more than its directories.
        if let Err(failure) = ensure(context, machine, directory) {
            context.cancel().check()?;
            observer.notice(Event::Warning(failure.message));
        }
    }
    Ok(())
}

/// Reports directories that a machine is ready without.
pub(crate) fn report_missing(machine: &Machine, observer: &dyn Observer) {
    for directory in machine.driver.directories().iter().filter(|directory| directory.source.is_dir()) {
        let reason = match state(machine, directory.number) {
            State::Mounted => continue,
            State::Refused(reason) => reason,
            State::Connected => "its image may be older than this feature: `rmachine upgrade` it".to_owned(),
            State::Off => "its file server ended".to_owned(),
        };
        let source = directory.source.display();
        observer.notice(Event::Warning(format!("the machine does not see {source}: {reason}")));
    }
}

/// Sees to it that the server of a directory is connected to its machine.
pub(crate) fn ensure(context: &Context, machine: &Machine, directory: &Directory) -> Result<(), Failure> {
    let (dir, number) = (&machine.place.dir, directory.number);
    let failed = |error: io::Error| {
        Failure::because(format!("could not serve {}", directory.source.display()), &error)
    };
    let log = dir.join("directories.log");
    let start = Instant::now();
    let mut child = None;
    while state(machine, number) == State::Off {
        context.cancel().check()?;
        if start.elapsed() >= START_LIMIT {
            let logged = std::fs::read_to_string(&log).unwrap_or_default();
            return Err(Failure::new(format!(
                "the file server of {} did not start within {} s: {}",
                directory.source.display(),
                START_LIMIT.as_secs(),
                logged.trim()
            )));
        }
        // One that ended at once found another that was about to end.
        if child
            .as_mut()
            .is_none_or(|child: &mut std::process::Child| matches!(child.try_wait(), Ok(Some(_))))
        {
            let log = OpenOptions::new().create(true).append(true).mode(0o600).open(&log).map_err(failed)?;
            let mut command = Command::new(std::env::current_exe().map_err(failed)?);
            command.arg("-s").arg(context.store.root());
            command.args(["serve-directory", machine.record.name.as_str(), &number.to_string()]);
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
            child = Some(command.spawn().map_err(failed)?);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Is the server of a directory, until its machine is off.
pub(crate) fn run(context: &Context, args: &Serve) -> Result<ExitCode, Failure> {
    // Away from the terminal: its Ctrl-C is not meant for us. A leader of a group cannot do this, but then a user
    // started us by hand.
    let _ = nix::unistd::setsid();
    let machine = Machine::load(context, &args.machine)?;
    let directory =
        machine.driver.directories().into_iter().find(|directory| directory.number == args.number);
    let Some(directory) = directory else {
        return Err(Failure::new(format!("machine `{}` has no directory {}", args.machine, args.number)));
    };
    let path = state_file(&machine.place.dir, args.number);
    let failed = |error: io::Error| Failure::because(format!("could not write {}", path.display()), &error);
    let mut options = OpenOptions::new();
    let mut file =
        options.create(true).truncate(false).write(true).mode(0o600).open(&path).map_err(failed)?;
    if file.try_lock().is_err() {
        return Ok(ExitCode::SUCCESS);
    }
    note(&mut file, &State::Off).map_err(failed)?;
    machine_directories::prepare_process();
    let share = share(context, &machine, &directory);
    let mut alone_since = Instant::now();
    // Once the store was replaced by a copy, the state file and its lock belong to another server.
    let is_linked = |file: &File| file.metadata().is_ok_and(|file| file.nlink() > 0);
    while alone_since.elapsed() < IDLE
        && is_linked(&file)
        && machine.place.dir.is_dir()
        && directory.source.is_dir()
    {
        if let Ok(stream) = dial(&machine.place.dir, args.number) {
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

fn share(context: &Context, machine: &Machine, directory: &Directory) -> Share {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let keys = home.iter().flat_map(|home| KEYS.map(|name| home.join(name)));
    Share {
        source: directory.source.clone(),
        mount: Mount {
            target: directory.target.clone(),
            source: format!("workstation:{}", directory.source.display()),
            read_only: directory.read_only,
        },
        hidden: keys.chain([context.store.root().to_owned(), machine.place.store.clone()]).collect(),
    }
}

fn note(file: &mut File, state: &State) -> io::Result<()> {
    let text = serde_json::to_vec(state)?;
    file.rewind()?;
    file.write_all(&text)?;
    file.set_len(text.len() as u64)
}

/// Whatever the length of the store's name, the kernel takes this one.
fn dial(dir: &Path, number: u32) -> io::Result<UnixStream> {
    let dir = File::open(dir)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), directory_socket(number)))
}

//! Shares files and directories of this workstation with a machine. The machine's record lists them; a file server
//! serves them, over virtiofs where the machine has it ([`server`]) and otherwise over serial ports ([`serial`]).

mod channel;
mod client;
pub mod inherited;
mod serial;
mod server;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use client::Request;
use machine_control::context::Context;
use machine_control::failure::{Failure, warn};
use machine_control::machine::{Machine, READY_LIMIT, locked, paused};
use machine_control::progress::Silent;
use machine_core::directory::{self, Directory, check_apart, check_source, locate};
use machine_core::driver::{Event, Observer};
use machine_types::MachineName;
use serde::{Deserialize, Serialize};

/// How long to wait for a running machine to mount a directory.
const MOUNT_LIMIT: Duration = Duration::from_secs(20);
const STATE_LIMIT: Duration = Duration::from_secs(5);
/// The unit that mounts shared directories on the machine.
const UNIT: &str = "directories.service";
/// The directories in the user's home that hold keys. A machine cannot reach them through a share of a parent
/// directory.
const KEYS: [&str; 2] = [".ssh", ".gnupg"];

/// The state of a share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum State {
    /// No server serves the share.
    Off,
    /// The machine has not answered yet.
    Connected,
    /// The machine has mounted the share.
    Mounted,
    /// The machine cannot mount the share, and reported this reason.
    Refused(String),
}

/// What [`attach`] did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attached {
    Already,
    AtNextStart,
    Mounted,
}

/// Runs a file server, until its machine is off.
pub fn run(context: &Context, name: &MachineName, number: Option<u32>) -> Result<ExitCode, Failure> {
    // Detach from the terminal, so that Ctrl-C there does not end this process. The call fails for a process group
    // leader, which means that a user started this command by hand.
    let _ = nix::unistd::setsid();
    match number {
        Some(number) => serial::run(context, name, number),
        None => server::run(context, name),
    }
}

/// Returns the directories that are hidden from shares (the key directories and the store), both with and without
/// symbolic links resolved.
pub(crate) fn closed(store: &Path) -> Vec<PathBuf> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let homes = home.iter().flat_map(|home| home.canonicalize().into_iter().chain([home.clone()]));
    let named = homes.flat_map(|home| KEYS.map(|name| home.join(name))).chain([store.to_owned()]);
    let mut closed: Vec<_> = named.flat_map(|dir| dir.canonicalize().into_iter().chain([dir])).collect();
    closed.sort();
    closed.dedup();
    closed
}

/// Returns the state of one of a machine's shares.
pub fn state(machine: &Machine, number: u32) -> State {
    client::query(&machine.place, &Request::State { number })
        .unwrap_or_else(|_| serial::state(machine, number))
}

/// Ensures that the directories of a machine that was just started are served.
pub fn ensure_all(context: &Context, machine: &mut Machine, observer: &dyn Observer) -> Result<(), Failure> {
    if has_server(context, machine, observer)? {
        return Ok(());
    }
    for directory in machine.driver.directories().iter().filter(|directory| directory.source.is_dir()) {
        // A failure is only a warning, because the machine is still useful without this directory.
        if let Err(failure) = serial::ensure(context, machine, directory) {
            context.cancel().check()?;
            observer.notice(Event::Warning(failure.message));
        }
    }
    Ok(())
}

/// Replaces the file server of a running machine if it has died, and waits for the shares to be mounted again. Returns
/// whether there is a new server. The caller holds the machine's lock.
pub(crate) fn revive(context: &Context, machine: &mut Machine) -> Result<bool, Failure> {
    if client::is_listening(&machine.place) || !has_server(context, machine, &Silent)? {
        return Ok(false);
    }
    let change = Change { context, observer: &Silent, has_server: true, is_on: true };
    for share in machine.driver.directories().iter().filter(|share| share.source.exists()) {
        warn(change.mount(machine, share));
    }
    Ok(true)
}

/// Reports the shares that are still missing although the machine is ready.
pub fn report_missing(machine: &Machine, observer: &dyn Observer) {
    for directory in machine.driver.directories().iter().filter(|directory| directory.source.exists()) {
        let reason = match state(machine, directory.number) {
            State::Mounted => continue,
            State::Refused(reason) => reason,
            State::Connected => "its image may be older than this feature: `rmachine upgrade` it".to_owned(),
            State::Off if !directory.source.is_dir() => "a single file needs virtiofs".to_owned(),
            State::Off => "its file server ended".to_owned(),
        };
        let source = directory.source.display();
        observer.notice(Event::Warning(format!("the machine does not see {source}: {reason}")));
    }
}

/// Makes a machine load its virtiofs driver ahead of time, so that mounting its first share is as fast as mounting
/// later shares.
pub(crate) fn warm_up(context: &Context, name: &MachineName) {
    if let Ok(machine) = Machine::load(context, name) {
        // If this fails, mounting the first share just takes a little longer.
        let _ = client::query(&machine.place, &Request::Prepare);
    }
}

/// Returns the on-demand shares: the shares that [`share`] created without the user explicitly asking for them.
pub(crate) fn on_demand(machine: &Machine) -> Vec<Directory> {
    machine.driver.directories().into_iter().filter(Directory::is_on_demand).collect()
}

/// Shares a file or directory with a running machine, and returns its path on the machine. The share persists across
/// restarts. `path` must be canonical. Takes the machine's lock, unless the machine already sees the path.
pub(crate) fn share(
    context: &Context,
    name: &MachineName,
    path: &Path,
    read_only: bool,
) -> Result<String, Failure> {
    let source = check_shareable(context, path)?;
    let closed = closed(context.store.root());
    let find = |machine: &Machine| {
        let all = machine.driver.directories();
        locate(&all, path, read_only, &closed)
            .map(|(share, path)| (share.clone(), path.display().to_string()))
    };
    let machine = Machine::load(context, name)?;
    if let Some((share, found)) = find(&machine) {
        let state = client::query(&machine.place, &Request::sync(&machine.place, share.number));
        if state.unwrap_or_else(|_| serial::state(&machine, share.number)) == State::Mounted {
            return Ok(found);
        }
    }
    let (mut machine, _lock) = locked(context, name)?;
    // `url` fails unless the machine is running or starting.
    machine.url()?;
    let has_server = has_server(context, &mut machine, &Silent)?;
    let change = Change { context, observer: &Silent, has_server, is_on: true };
    if let Some((share, found)) = find(&machine) {
        change.restore(&mut machine, share)?;
        return Ok(found);
    }
    if let Some(dir) = closed.iter().find(|dir| path.starts_with(dir)) {
        return Err(Failure::new(format!(
            "{source} is not shared on demand: {} holds your keys",
            dir.display()
        ))
        .hint("copy what the container needs to another directory, and bind that"));
    }
    let all = machine.driver.directories();
    // Replace shares only with virtiofs. A container keeps access to a replaced virtiofs share, but would lose a share
    // that uses a serial port.
    let replaces = |new: &Directory, old: &Directory| {
        has_server && old.is_on_demand() && !inherited::is_marked(&machine, old) && new.includes(old, &closed)
    };
    let new = directory::on_demand(&all, source, read_only, machine.driver.login_user(), replaces);
    let replaced: Vec<_> = all.into_iter().filter(|old| replaces(&new, old)).collect();
    let target = new.target.clone();
    change.apply(&mut machine, new, &replaced)?;
    Ok(target)
}

fn check_shareable<'a>(context: &Context, path: &'a Path) -> Result<&'a str, Failure> {
    let what = format!("{} cannot be shared", path.display());
    let real = path.canonicalize().map_err(|error| Failure::because(&what, &error))?;
    let refuse = |reason: &str| Failure::new(format!("{what}: {reason}"));
    if real != path {
        return Err(refuse(&format!("it leads to {}", real.display())).hint("bind that path"));
    }
    if !path.is_dir() && !path.is_file() {
        return Err(refuse("it is neither a directory nor a regular file"));
    }
    let store = context.store.root().canonicalize().unwrap_or_else(|_| context.store.root().to_owned());
    check_source(path, &store)
        .map_err(|reason| Failure::new(reason).hint("bind only the directory that the container needs"))?;
    path.to_str().ok_or_else(|| refuse("its name is not UTF-8"))
}

/// Adds a share that the user named, or repairs it. The caller holds the machine's lock.
pub fn attach(
    context: &Context,
    machine: &mut Machine,
    wanted: Directory,
    observer: &dyn Observer,
) -> Result<Attached, Failure> {
    let name = machine.record.name.clone();
    let all = machine.driver.directories();
    let closed = closed(context.store.root());
    let old = all.iter().find(|old| old.target == wanted.target);
    let has_fixed_mode = |old: &Directory| !old.is_on_demand() && !inherited::is_marked(machine, old);
    if let Some(old) = old
        && (old.source != wanted.source || (old.read_only != wanted.read_only && has_fixed_mode(old)))
    {
        let source = old.source.display();
        return Err(Failure::new(format!("{} on machine `{name}` is {source} already", old.target))
            .hint(format!("take it away first: `rmachine mount -u {source} {name}`")));
    }
    let named = old.filter(|old| !old.is_on_demand() && old.read_only == wanted.read_only);
    let power = machine.state(STATE_LIMIT)?;
    if power == machine_types::State::Paused {
        return Err(paused(&name));
    }
    let is_on = power != machine_types::State::Stopped;
    let has_server = has_server(context, machine, observer)?;
    let change = Change { context, observer, has_server, is_on };
    if let Some(old) = named {
        inherited::unmark(machine, old.number);
        let was_mounted = !is_on || state(machine, old.number) == State::Mounted;
        change.restore(machine, old.clone())?;
        return Ok(if was_mounted { Attached::Already } else { Attached::Mounted });
    }
    if !has_server && wanted.is_redundant(&all, &closed) {
        return Ok(Attached::Already);
    }
    let is_replaced = |old: &&Directory| {
        old.target == wanted.target || (has_server && old.is_on_demand() && wanted.includes(old, &closed))
    };
    let replaced: Vec<_> = all.iter().filter(is_replaced).cloned().collect();
    change.apply(machine, wanted, &replaced)?;
    Ok(if is_on { Attached::Mounted } else { Attached::AtNextStart })
}

/// Removes a share, even if running containers use it. The caller holds the machine's lock.
pub fn detach(
    context: &Context,
    machine: &mut Machine,
    number: u32,
    observer: &dyn Observer,
) -> Result<(), Failure> {
    machine
        .drive(context, observer, READY_LIMIT, |driver, session| driver.remove_directory(session, number))?;
    inherited::unmark(machine, number);
    // If no server is running, nothing is being served, and the next server reads the updated record.
    let _ = client::query(&machine.place, &Request::sync(&machine.place, number));
    Ok(())
}

/// Returns whether the machine uses virtiofs, and restarts its file server if that has exited.
fn has_server(context: &Context, machine: &mut Machine, observer: &dyn Observer) -> Result<bool, Failure> {
    let mut has_server = client::is_listening(&machine.place);
    if !has_server {
        machine.drive(context, observer, READY_LIMIT, |driver, session| {
            has_server = driver.ensure_file_server(session)?;
            Ok(())
        })?;
    }
    Ok(has_server)
}

/// A change of the shares of a machine whose lock is held.
struct Change<'a> {
    context: &'a Context,
    observer: &'a dyn Observer,
    has_server: bool,
    is_on: bool,
}

impl Change<'_> {
    /// Mounts a recorded share again. This is needed if the share's source was missing when the machine started, or if
    /// its file server has exited.
    fn restore(&self, machine: &mut Machine, share: Directory) -> Result<(), Failure> {
        if self.has_server {
            self.mount(machine, &share)
        } else if self.is_on && serial::state(machine, share.number) != State::Mounted {
            self.apply(machine, share.clone(), &[share])
        } else {
            Ok(())
        }
    }

    /// Replaces the shares in `replaced` with `new`. After a failure, the record is as before.
    fn apply(&self, machine: &mut Machine, new: Directory, replaced: &[Directory]) -> Result<(), Failure> {
        if !self.has_server {
            check_without_virtiofs(machine, &new, replaced)?;
        }
        let added = self.record(machine, replaced, &[new])?;
        let result = added.iter().try_for_each(|share| self.mount(machine, share));
        if result.is_err() {
            self.record(machine, &added, replaced)?;
            // The first failure is the one to report.
            let _ = client::query(&machine.place, &Request::sync(&machine.place, 0));
        }
        result
    }

    /// Removes and adds shares in the machine's record. Returns the added shares, with the numbers that the driver has
    /// assigned to them.
    fn record(
        &self,
        machine: &mut Machine,
        remove: &[Directory],
        add: &[Directory],
    ) -> Result<Vec<Directory>, Failure> {
        let mut added = Vec::new();
        machine.drive(self.context, self.observer, READY_LIMIT, |driver, session| {
            for share in remove {
                driver.remove_directory(session, share.number)?;
            }
            for share in add {
                added.push(driver.add_directory(session, share.clone())?);
            }
            Ok(())
        })?;
        remove.iter().for_each(|share| inherited::unmark(machine, share.number));
        Ok(added)
    }

    fn mount(&self, machine: &Machine, share: &Directory) -> Result<(), Failure> {
        let name = &machine.record.name;
        let source = share.source.display();
        let state = match (self.is_on, self.has_server) {
            (false, _) => return Ok(()),
            (true, false) => serial::mount(self.context, machine, share)?,
            (true, true) => client::query(&machine.place, &Request::sync(&machine.place, share.number))
                .map_err(|error| {
                    Failure::because(format!("the file server of machine `{name}` does not answer"), &error)
                        .hint(format!("restart the machine: `rmachine restart {name}`"))
                })?,
        };
        match state {
            State::Mounted => Ok(()),
            State::Refused(reason) => Err(Failure::new(format!(
                "machine `{name}` cannot mount {source}: {reason}"
            ))
            .hint(format!("name another place on the machine: `rmachine mount {source}:/mnt/x {name}`"))),
            State::Off | State::Connected => {
                let limit = MOUNT_LIMIT.as_secs();
                Err(Failure::new(format!("machine `{name}` did not mount {source} within {limit} s"))
                    .hint(format!("see `rmachine ssh {name} journalctl -u {UNIT}`")))
            }
        }
    }
}

fn check_without_virtiofs(machine: &Machine, new: &Directory, replaced: &[Directory]) -> Result<(), Failure> {
    let name = &machine.record.name;
    let hint = format!("that needs virtiofs, which newer images have: `rmachine upgrade {name}`");
    if !new.source.is_dir() {
        let source = new.source.display();
        return Err(
            Failure::new(format!("machine `{name}` cannot mount the single file {source}")).hint(hint)
        );
    }
    let mut others = machine.driver.directories();
    others.retain(|other| !replaced.contains(other));
    check_apart(&others, new).map_err(|reason| Failure::new(reason).hint(hint))
}

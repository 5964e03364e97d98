//! Exposes a machine's engine on a unix socket of this workstation, and manages the Docker context that points to the
//! socket.
//!
//! This module is the interface for commands: it selects a machine, and reacts when that machine is started, renamed or
//! removed. The socket's `server` passes requests on to the engine, after sharing the directories that their bind
//! mounts need.

mod advice;
mod chores;
mod contexts;
pub mod exposed;
mod first_start;
mod group;
mod message;
mod pool;
mod published;
mod reader;
mod relay;
mod server;
mod services;
mod shares;
mod tools;
mod user_file;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{io, thread};

use contexts::Contexts;
use machine_control::context::{Context, variable};
use machine_control::failure::{Failure, warn};
use machine_control::machine::Machine;
use machine_types::MachineName;
use scaled_timeout::scaled;
use serde::{Deserialize, Serialize};
pub use server::run;
pub use shares::query;

use crate::autostart::{self, socket_entry};

pub(crate) const FILE: &str = "docker.sock";
const LOG: &str = "docker-socket.log";
/// The name of the file that is created when a machine is first selected.
const USAGE: &str = "docker-context.json";
/// The longest path that a client can connect to.
const MAX_PATH: usize = 107;
const START_LIMIT: Duration = Duration::from_secs(10);

/// Records the directories whose configuration files point to the socket. A later command can then find those files,
/// even if it runs with other environment variables.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Usage {
    docker_configs: BTreeSet<PathBuf>,
    homes: BTreeSet<PathBuf>,
    login_configs: BTreeSet<PathBuf>,
    /// The environment variables of the shell that selected the machine. They are used when the machine is started
    /// without a shell.
    variables: BTreeMap<String, String>,
}

/// Returns the socket of the machine with this directory.
pub fn path(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

/// Formats a socket's path as a URL for Docker's clients.
pub fn url(socket: &Path) -> String {
    format!("unix://{}", socket.display())
}

pub fn context_name(machine: &MachineName) -> String {
    format!("rmachine-{machine}")
}

/// Returns whether the machine's driver can share files of this workstation.
pub fn can_share(machine: &Machine) -> bool {
    machine.kind.hypervisor().is_some()
}

/// Makes the machine the one that this user's Docker clients talk to.
pub fn select(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    let dir = &machine.place.dir;
    let contexts = Contexts::of_user()?;
    contexts.check(&context_name(name))?;
    check_length(dir)?;
    let mut usage = Usage::read(dir).unwrap_or_default();
    usage.docker_configs.insert(contexts.dir.clone());
    usage.homes.extend(home());
    usage.variables = autostart::variables();
    match socket_entry::install(context.store.root(), name, &path(dir)) {
        Ok(config) => _ = usage.login_configs.insert(config),
        Err(failure) => warn(Err(failure.within("after a reboot, docker will need `rmachine start`"))),
    }
    let text = serde_json::to_vec(&usage).map_err(|error| Failure::because("a path is not UTF-8", &error))?;
    machine_store::write_atomic(&dir.join(USAGE), &text, 0o600)?;
    ensure(context, machine)?;
    let current = contexts.current()?;
    write_context(&contexts, name, dir, &contexts.previous(&current).unwrap_or(current))?;
    contexts.select(&context_name(name))?;
    home().iter().for_each(|home| point_tools(home, Some(&path(dir))));
    Ok(())
}

/// Selects the context that was in use before rmachine's, and returns the name of the selected context.
pub fn unselect() -> Result<String, Failure> {
    let contexts = Contexts::of_user()?;
    let current = contexts.current()?;
    let previous = contexts.previous(&current).unwrap_or(current);
    contexts.select(&previous)?;
    home().iter().for_each(|home| point_tools(home, None));
    Ok(previous)
}

/// Returns whether `docker` in this shell talks to the socket of the machine with this directory.
pub fn is_selected(dir: &Path) -> bool {
    let of_context = || {
        let contexts = Contexts::of_user().ok()?;
        contexts.host(&variable("DOCKER_CONTEXT").or_else(|| contexts.current().ok())?)
    };
    variable("DOCKER_HOST").or_else(of_context) == Some(url(&path(dir)))
}

/// Starts the socket server of a machine that has ever been selected, unless the server is already running.
pub fn ensure(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    let dir = &machine.place.dir;
    let is_served = || UnixStream::connect(path(dir)).is_ok();
    if !dir.join(USAGE).exists() || is_served() {
        return Ok(());
    }
    check_length(dir)?;
    let failed =
        |error: io::Error| Failure::because(format!("could not serve {}", path(dir).display()), &error);
    let log = File::options().create(true).write(true).truncate(true).mode(0o600).open(dir.join(LOG));
    autostart::session::enter();
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command.arg("-s").arg(context.store.root()).args(["serve-socket", name.as_str()]).current_dir("/");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.map_err(failed)?);
    let mut server = command.spawn().map_err(failed)?;
    let start = Instant::now();
    while !is_served() {
        if start.elapsed() >= scaled(START_LIMIT) || server.try_wait().map_err(failed)?.is_some() {
            let mut failure = Failure::new(format!("the server of {} did not start", path(dir).display()));
            let logged = fs::read_to_string(dir.join(LOG)).unwrap_or_default();
            failure.evidence = logged.lines().map(str::to_owned).collect();
            return Err(failure);
        }
        thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Restarts the socket server after its machine has started. The running server may be an older version of rmachine,
/// and its connections to the engine are dead. However, if the server itself started the machine, it is not restarted.
pub fn restart(context: &Context, machine: &Machine) -> Result<(), Failure> {
    if variable(first_start::VARIABLE).is_none() {
        retire(&machine.place.dir);
    }
    ensure(context, machine)
}

/// Moves the Docker context of a machine whose directory has just been renamed. Failures are printed as warnings.
pub fn follow_rename(context: &Context, old: &MachineName, machine: &Machine) {
    let new = &machine.record.name;
    let dir = &machine.place.dir;
    let Some(usage) = Usage::read(dir) else { return };
    let old_socket = path(&context.store.machine(old));
    for contexts in usage.contexts_of(old, &old_socket) {
        warn((|| {
            contexts.check(&context_name(new))?;
            write_context(&contexts, new, dir, &contexts.previous(&context_name(old)).unwrap_or_default())?;
            if contexts.current()? == context_name(old) {
                contexts.select(&context_name(new))?;
            }
            contexts.remove(&context_name(old))
        })());
    }
    for home in usage.homes.iter().filter(|home| tools::points_to(home, &old_socket)) {
        point_tools(home, Some(&path(dir)));
    }
    for config in &usage.login_configs {
        warn((|| {
            if socket_entry::withdraw(config, &old_socket)? {
                socket_entry::install(context.store.root(), new, &path(dir))?;
            }
            Ok(())
        })());
    }
    warn(restart(context, machine));
}

/// Cleans up for a machine that is being removed: removes its Docker context, and stops its socket server. Failures are
/// printed as warnings.
pub fn forget(context: &Context, name: &MachineName) {
    let dir = context.store.machine(name);
    let Some(usage) = Usage::read(&dir) else { return };
    let ours = context_name(name);
    for contexts in usage.contexts_of(name, &path(&dir)) {
        warn((|| {
            if let Some(previous) = contexts.previous(&ours)
                && contexts.current()? == ours
            {
                contexts.select(&previous)?;
                eprintln!("Current Docker context is now \"{previous}\"");
            }
            contexts.remove(&ours)
        })());
    }
    for home in usage.homes.iter().filter(|home| tools::points_to(home, &path(&dir))) {
        point_tools(home, None);
    }
    for config in &usage.login_configs {
        warn(socket_entry::withdraw(config, &path(&dir)).map(drop));
    }
    retire(&dir);
}

impl Usage {
    fn read(dir: &Path) -> Option<Self> {
        Some(serde_json::from_slice(&fs::read(dir.join(USAGE)).ok()?).unwrap_or_default())
    }

    /// Returns the Docker configurations in which the machine's context still points to `socket`. Another store may
    /// have reused the context's name.
    fn contexts_of(&self, machine: &MachineName, socket: &Path) -> Vec<Contexts> {
        let all = self.docker_configs.iter().map(|dir| Contexts { dir: dir.clone() });
        all.filter(|contexts| contexts.host(&context_name(machine)) == Some(url(socket))).collect()
    }
}

fn write_context(contexts: &Contexts, name: &MachineName, dir: &Path, previous: &str) -> Result<(), Failure> {
    contexts.write(&context_name(name), &format!("rmachine {name}"), &url(&path(dir)), previous)
}

/// Stops a machine's socket server by removing its socket file. This function also opens and closes a connection,
/// because the end of a connection makes the server check whether its socket file still exists.
fn retire(dir: &Path) {
    let _connection = UnixStream::connect(path(dir));
    match fs::remove_file(path(dir)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::debug!(%error, "socket not removed")
        }
        _ => {}
    }
}

fn check_length(dir: &Path) -> Result<(), Failure> {
    if path(dir).as_os_str().len() <= MAX_PATH {
        return Ok(());
    }
    Err(Failure::new(format!("{} is longer than a socket's {MAX_PATH} bytes", path(dir).display())).hint(
        "give the machine a shorter name, or name the store by a shorter symbolic link with `--storage-path`",
    ))
}

fn point_tools(home: &Path, socket: Option<&Path>) {
    tools::point(home, socket).iter().for_each(|warning| eprintln!("warning: {warning}"));
}

fn home() -> Option<PathBuf> {
    variable("HOME").map(PathBuf::from).filter(|home| home.is_absolute())
}

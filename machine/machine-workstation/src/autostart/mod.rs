//! Starts machines when the user logs in.
//!
//! A machine is marked for autostart by a file in its directory, so the mark survives a rename and is removed with the
//! machine. A store with marked machines has one login `entry`, which runs the hidden command `autostart`.

mod entry;
pub mod session;
pub mod socket_entry;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;
use std::{fs, io};

use entry::Entry;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{self, Machine};
use machine_types::{MachineName, State};

/// How long a machine may take to start at login. The workstation is busy then, and the user cannot pass `--timeout`.
pub(crate) const LOGIN_LIMIT: Duration = Duration::from_secs(600);
/// The file that marks a machine for autostart. It holds the [`VARIABLES`] as JSON.
const MARK: &str = "autostart.json";
/// The environment variables that affect the start of a machine. They are saved for autostart, because a command that
/// runs at login does not get the variables of the user's shell.
const VARIABLES: [&str; 13] = [
    "PATH",
    "DOCKER_CONFIG",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "CURL_CA_BUNDLE",
    "REQUESTS_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];
const STATE_LIMIT: Duration = Duration::from_secs(10);

/// Returns whether the machine starts at login, because either it or another member of its cluster is marked for
/// autostart.
pub fn is_enabled(context: &Context, name: &MachineName) -> bool {
    wanted(context).iter().any(|machine| machine.record.name == *name)
}

/// Checks in advance that [`set`] can succeed.
pub fn check(context: &Context, machine: &Machine, enabled: bool) -> Result<(), Failure> {
    if !enabled {
        return Ok(());
    }
    if machine.kind.hypervisor().is_none() {
        let name = &machine.record.name;
        let driver = &machine.record.driver_name;
        return Err(Failure::new(format!(
            "machine `{name}` of the driver `{driver}` does not run on this workstation"
        ))
        .hint("`--autostart` is for local machines; others keep running when you log out"));
    }
    machine::refuse_unfinished(machine)?;
    Entry::of(context.store.root())?.text().map(drop)
}

/// Turns autostart on or off for a machine and for the other members of its cluster, because a single member would have
/// no quorum.
pub fn set(context: &Context, machine: &Machine, enabled: bool) -> Result<(), Failure> {
    check(context, machine, enabled)?;
    let name = &machine.record.name;
    let cluster = &machine.record.host_options.cluster;
    let is_meant = |it: &Machine| {
        it.record.name == *name || cluster.is_some() && it.record.host_options.cluster == *cluster
    };
    let marks = local_machines(context).into_iter().filter(is_meant).map(|it| it.place.dir.join(MARK));
    let subject = cluster.as_ref().map_or_else(|| name.to_string(), |it| format!("cluster `{it}`"));
    if !enabled {
        marks.into_iter().try_for_each(|mark| remove_file(&mark))?;
        remove_unused_entry(context)?;
        eprintln!("{subject} does not start at login");
        return Ok(());
    }
    let path = Entry::of(context.store.root())?.install()?;
    let text = serde_json::to_vec(&variables()).expect("strings are valid JSON");
    marks.into_iter().try_for_each(|mark| machine_store::write_atomic(&mark, &text, 0o600))?;
    eprintln!("{subject} starts at login, by {}", path.display());
    Ok(())
}

/// Returns the values that the [`VARIABLES`] have now.
pub(crate) fn variables() -> BTreeMap<String, String> {
    VARIABLES.into_iter().filter_map(|it| Some((it.to_owned(), std::env::var(it).ok()?))).collect()
}

/// Removes the login entry if no machine is marked any more.
pub fn remove_unused_entry(context: &Context) -> Result<(), Failure> {
    let names = context.store.names()?;
    if names.iter().any(|name| context.store.machine(name).join(MARK).exists()) {
        return Ok(());
    }
    // Without a home directory, there is no entry to remove.
    Entry::of(context.store.root()).map_or(Ok(()), |entry| entry.remove())
}

/// Returns the machines to shut down at logout.
pub fn running(context: &Context) -> Vec<MachineName> {
    wanted(context)
        .into_iter()
        .filter(|machine| !is_stopped(machine))
        .map(|machine| machine.record.name)
        .collect()
}

/// Replaces this process with `rmachine start` for the autostart machines that are stopped, if there are any.
pub fn start(context: &Context) -> Result<ExitCode, Failure> {
    let machines = wanted(context);
    let names: Vec<_> =
        machines.iter().filter(|it| is_stopped(it)).map(|it| it.record.name.clone()).collect();
    if names.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let marks = machines.iter().map(|it| it.place.dir.join(MARK));
    let newest = marks.max_by_key(|mark| mark.metadata().and_then(|it| it.modified()).ok());
    let saved = newest
        .and_then(|mark| serde_json::from_slice::<BTreeMap<String, String>>(&fs::read(mark).ok()?).ok());
    let variables = saved.into_iter().flatten().filter(|(name, _)| VARIABLES.contains(&name.as_str()));
    let error = match start_command(context, &names) {
        Ok(mut command) => command.envs(variables).exec(),
        Err(error) => error,
    };
    Err(Failure::because("could not run `rmachine start`", &error))
}

/// Builds the `rmachine start` command that starts these machines at login.
pub(crate) fn start_command<'a>(
    context: &Context,
    names: impl IntoIterator<Item = &'a MachineName>,
) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("-s").arg(context.store.root());
    command.args(["start", "--timeout", &LOGIN_LIMIT.as_secs().to_string()]);
    command.args(names.into_iter().map(MachineName::as_str));
    Ok(command)
}

/// Returns the marked machines, and the other members of their clusters.
fn wanted(context: &Context) -> Vec<Machine> {
    let is_marked = |machine: &Machine| machine.place.dir.join(MARK).exists();
    let mut all = local_machines(context);
    let clusters: BTreeSet<_> = all
        .iter()
        .filter(|it| is_marked(it))
        .filter_map(|it| it.record.host_options.cluster.clone())
        .collect();
    all.retain(|it| {
        is_marked(it) || it.record.host_options.cluster.as_ref().is_some_and(|name| clusters.contains(name))
    });
    all
}

/// Loads the local machines. A machine that cannot be loaded is skipped, so that it does not keep the others from
/// starting. `ls` reports such a machine.
pub(crate) fn local_machines(context: &Context) -> Vec<Machine> {
    let names = context.store.names().unwrap_or_default();
    let all = names.iter().filter_map(|name| Machine::load(context, name).ok());
    all.filter(|it| it.kind.hypervisor().is_some() && it.record.is_complete()).collect()
}

fn remove_file(path: &Path) -> Result<(), Failure> {
    if path.symlink_metadata().is_err() {
        return Ok(());
    }
    fs::remove_file(path)
        .map_err(|error| Failure::because(format!("could not remove {}", path.display()), &error))
}

fn is_stopped(machine: &Machine) -> bool {
    machine.state(STATE_LIMIT).is_ok_and(|state| state == State::Stopped)
}

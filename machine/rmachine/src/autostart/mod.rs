//! Starts machines when the user logs in.
//!
//! A machine is marked by a file in its directory, so the mark follows a rename and ends with the machine. A store with
//! marked machines has one login `entry`, which runs the hidden command `autostart`.

mod entry;
pub(crate) mod session;
pub(crate) mod socket_entry;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Args;
use machine_types::{MachineName, State};

use crate::commands::power::stop_all;
use crate::context::Context;
use crate::failure::Failure;
use crate::machine::Machine;
use entry::Entry;

/// How long a machine may take to start at login. The workstation is busy then, and nobody can pass `--timeout`.
pub(crate) const LOGIN_LIMIT: Duration = Duration::from_secs(600);
/// Holds the [`VARIABLES`] as JSON.
const MARK: &str = "autostart.json";
/// What a start reads from the environment. A login does not have the variables of the user's shell.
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

/// Flags of the hidden command that the login entry runs.
#[derive(Debug, Args)]
pub(crate) struct Autostart {
    /// Shut the machines down, at logout
    #[arg(long)]
    stop: bool,
}

/// Whether the machine starts at login, by its own mark or with its cluster.
pub(crate) fn is_enabled(context: &Context, name: &MachineName) -> bool {
    wanted(context).iter().any(|machine| machine.record.name == *name)
}

/// Fails if [`set`] would.
pub(crate) fn check(context: &Context, machine: &Machine, enabled: bool) -> Result<(), Failure> {
    if !enabled {
        return Ok(());
    }
    if machine.kind.hypervisor().is_none() {
        let (name, driver) = (&machine.record.name, &machine.record.driver_name);
        return Err(Failure::new(format!(
            "machine `{name}` of the driver `{driver}` does not run on this workstation"
        ))
        .hint("`--autostart` is for local machines; others keep running when you log out"));
    }
    crate::commands::rename::refuse_unfinished(machine)?;
    Entry::of(context.store.root())?.text().map(drop)
}

/// Turns it on or off for a machine, and for the other members of its cluster: one alone would have no quorum.
pub(crate) fn set(context: &Context, machine: &Machine, enabled: bool) -> Result<(), Failure> {
    check(context, machine, enabled)?;
    let (name, cluster) = (&machine.record.name, &machine.record.host_options.cluster);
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

/// The values that the [`VARIABLES`] have now.
pub(crate) fn variables() -> BTreeMap<String, String> {
    VARIABLES.into_iter().filter_map(|it| Some((it.to_owned(), std::env::var(it).ok()?))).collect()
}

/// Removes the login entry if no machine is marked any more.
pub(crate) fn remove_unused_entry(context: &Context) -> Result<(), Failure> {
    let names = context.store.names()?;
    if names.iter().any(|name| context.store.machine(name).join(MARK).exists()) {
        return Ok(());
    }
    // Without a home directory there is none.
    Entry::of(context.store.root()).map_or(Ok(()), |entry| entry.remove())
}

/// Starts, or stops, all at once.
pub(crate) fn run(context: &Context, args: &Autostart) -> Result<ExitCode, Failure> {
    let machines = wanted(context);
    let is_due =
        |it: &&Machine| it.state(STATE_LIMIT).is_ok_and(|state| state == State::Stopped) != args.stop;
    let names: Vec<_> = machines.iter().filter(is_due).map(|it| it.record.name.clone()).collect();
    if names.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    if args.stop {
        return stop_all(context, &names);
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

/// `rmachine start`, as a login runs it.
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

/// The marked machines, and the other members of their clusters.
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

/// One that cannot be loaded must not keep the others from starting; `ls` reports it.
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

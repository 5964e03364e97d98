//! Before a command runs, looks up the machines that its arguments name, because a machine may have joined a cluster or
//! changed its address since the last command. Machines that rmachine itself created are resolved without querying any
//! cluster's store.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ArgMatches;
use machine_cluster::{joined, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_store::StoreError;
use machine_types::{MachineName, State};

/// The commands whose machine names are looked up first, because they also work on a machine that joined a cluster by
/// itself or has changed its address.
const COMMANDS: [&str; 21] = [
    "config",
    "env",
    "inspect",
    "ip",
    "kill",
    "logs",
    "provision",
    "regenerate-certs",
    "reinstall",
    "restart",
    "rm",
    "scp",
    "ssh",
    "ssh-config",
    "start",
    "status",
    "stop",
    "upgrade",
    "url",
    "use",
    "version",
];
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the machines on a command line.
pub(crate) fn machines(matches: &ArgMatches) -> Vec<MachineName> {
    let Some((_, args)) = matches.subcommand().filter(|(command, _)| COMMANDS.contains(command)) else {
        return Vec::new();
    };
    let values = |id| args.try_get_raw(id).ok().flatten().into_iter().flatten().filter_map(|it| it.to_str());
    let remote_paths = values("from").chain(values("to")).filter_map(|path| Some(path.split_once(':')?.0));
    let logins = values("name").chain(values("names")).chain(remote_paths);
    logins.filter_map(|login| login.rsplit('@').next()?.parse().ok()).collect()
}

/// Updates the records of all clusters' machines, with the network cards that they have reported. Returns the machines
/// that are new, changed or gone.
pub(crate) fn refresh(context: &Context) -> Vec<MachineName> {
    joined::refresh_all(context, TIMEOUT)
}

pub(crate) fn look_up(context: &Context, names: &[MachineName]) {
    moved::find(context, names);
    // `use` and `env --swarm` may name a cluster.
    names.iter().for_each(|name| moved::find_members(context, name));
    let is_unknown = |name| !context.store.exists(name) && !context.store.cluster(name).exists();
    // Reading the state also tells the driver which system the machine runs.
    let cached_from = |name: &MachineName| joined::capabilities(context, name)?.cached_from;
    let is_away = |name: &MachineName| {
        let state = || Machine::load(context, name)?.state(TIMEOUT);
        cached_from(name).is_some() && !matches!(state(), Ok(State::Running))
    };
    if names.iter().any(is_unknown) || names.iter().any(is_away) {
        for name in refresh(context).iter().filter(|name| names.contains(name)) {
            if is_away(name) {
                tracing::debug!(machine = %name, "the cluster lists a machine that does not answer");
            }
        }
    }
    // `env --swarm` may name a cluster.
    let cluster_of = |name| cached_from(name).unwrap_or_else(|| name.clone());
    for cluster in names.iter().map(cluster_of).collect::<BTreeSet<_>>() {
        joined::pin_managers(context, &cluster);
    }
}

/// Adds a hint if a command has failed because one of `names` is a cluster's name instead of a machine's.
pub(crate) fn explain(context: &Context, names: &[MachineName], failure: Failure) -> Failure {
    let is_mistaken = |name: &&MachineName| {
        let missing = StoreError::NoMachine(name.to_string()).to_string();
        failure.message.contains(&missing) && context.store.cluster(name).exists()
    };
    let Some(name) = names.iter().find(is_mistaken) else { return failure };
    failure.hint(format!("`{name}` is a cluster, whose machines `rmachine status --cluster {name}` lists"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_command_gives_the_name_of_its_machine() {
        let named = |line: &str| machines(&crate::command().get_matches_from(line.split(' ')));
        for command in COMMANDS {
            let words = match command {
                "scp" => "file core@web:/tmp",
                "ssh" => "root@web uptime",
                _ => "web",
            };
            assert_eq!(named(&format!("rmachine {command} {words}")), ["web".parse().unwrap()], "{command}");
        }
        assert_eq!(named("rmachine create web"), []);
    }
}

//! Locates a cluster's single Docker endpoint, and applies docker-machine's `--swarm-*` flags to it.

use std::time::Duration;

use kv_client::{Txn, compare, op};
use machine_cluster::authority::reach_manager;
use machine_cluster::{cluster, discovery, kv};
use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::{Failure, FailureKind};
use machine_control::machine::Machine;
use machine_core::ports::{ENGINE_PORT, FLEET_PORT, KV_PORT};
use machine_types::{MachineName, State, SwarmOptions};
use machine_workstation::ports;

use crate::commands::config::{self, Reach};

/// The key prefix from which managers read the endpoint's settings.
const SETTINGS: &str = "/_rmachine/cluster/endpoint/";
const STRATEGIES: [&str; 4] = ["spread", "binpack", "binpacking", "random"];
const DEFAULT_HOST: &str = "tcp://0.0.0.0:3376";
const PING_TIMEOUT: Duration = Duration::from_secs(30);
const STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the URL of the swarm endpoint that a machine serves. For a cluster member, that is the cluster's Docker
/// endpoint. For the master of a swarm that rmachine does not manage, the URL has the engine's host and the port from
/// the machine's swarm options.
pub(crate) fn url(context: &Context, machine: &Machine) -> Option<String> {
    if cluster_of(context, machine).is_some() {
        return Some(format!("tcp://{}", cluster::endpoint(machine, FLEET_PORT)?));
    }
    let options = &machine.record.host_options.swarm_options;
    if !options.master {
        return None;
    }
    let engine = machine.driver.engine_url()?;
    Some(format!("{}:{}", engine.rsplit_once(':')?.0, options.host.rsplit(':').next()?))
}

/// Returns the cluster that a machine really belongs to. Its record may name a cluster that it could not join.
fn cluster_of(context: &Context, machine: &Machine) -> Option<machine_core::cluster::Cluster> {
    let cluster = cluster::find(context, machine.record.host_options.cluster.as_ref()?).ok()??;
    cluster.members.contains_key(&machine.record.name).then_some(cluster)
}

/// Returns the connection details for the swarm endpoint of this machine or cluster, after checking that the endpoint
/// answers.
pub(crate) fn reach(context: &Context, name: &MachineName) -> Result<Reach, Failure> {
    let machine = match Machine::load(context, name) {
        Err(_) if cluster::find(context, name)?.is_some() => any_manager(context, name)?,
        machine => machine?,
    };
    let name = &machine.record.name;
    machine.url()?;
    let url = url(context, &machine).ok_or_else(|| {
        Failure::compat(format!(
            "Error checking TLS connection: \"{name}\" is not a swarm master. The --swarm flag is intended for use with swarm masters"
        ))
        .hint(format!("every machine of a cluster is one: `rmachine cluster join --cluster NAME {name}`"))
    })?;
    let Some(cluster) = cluster_of(context, &machine) else {
        return config::reach_at(context, &machine, url);
    };
    let keys = context.store.cluster(&cluster.name);
    let ping = || engine::get(&url, &keys, "/_ping", PING_TIMEOUT);
    // If the ping fails, reach a manager and retry: reaching a manager also fetches the new CA after a rotation.
    let answer =
        ping().or_else(|failure| reach_manager(context, &cluster.name).map_or(Err(failure), |_| ping()));
    answer.map_err(|failure| {
        let hint = if failure.kind() == FailureKind::HttpStatus(404) {
            format!("`{name}` runs an earlier release: `rmachine upgrade` the machines of the cluster")
        } else {
            format!("name another manager, or see `rmachine status --cluster {}`", cluster.name)
        };
        failure.hint(hint)
    })?;
    for member in running(context, &cluster.name)? {
        // Earlier releases recorded the swarm master's flags, but did not write them to the cluster's store.
        if let Err(failure) = store_settings(context, &member, false).and(ports::ensure(context, &member)) {
            eprintln!("warning: {}", failure.message);
        }
    }
    Ok(Reach { url, keys: keys.display().to_string(), address: machine.driver.address().unwrap_or_default() })
}

fn any_manager(context: &Context, cluster: &MachineName) -> Result<Machine, Failure> {
    let name = reach_manager(context, cluster).ok_or_else(|| {
        Failure::new(format!("no manager of cluster `{cluster}` answers"))
            .hint(format!("start them with `rmachine cluster start --cluster {cluster}`"))
    })?;
    Machine::load(context, &name)
}

fn running(context: &Context, cluster: &MachineName) -> Result<Vec<Machine>, Failure> {
    let mut machines = cluster::machines(context, cluster)?;
    machines.retain(|machine| machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running));
    Ok(machines)
}

/// Refuses flags of `create` that are invalid, and warns of those that have no effect.
pub(crate) fn check(options: &SwarmOptions) -> Result<(), Failure> {
    if !options.is_swarm {
        return Ok(());
    }
    settings(options)?;
    let unused = options.arbitrary_flags.iter().filter(|flag| setting(flag).is_none());
    for flag in unused.chain(&options.arbitrary_join_flags) {
        eprintln!("warning: the swarm option `{flag}` has no effect: the cluster tracks its machines itself");
    }
    if options.host != DEFAULT_HOST {
        eprintln!(
            "warning: a cluster's endpoint is not at `--swarm-host`: `rmachine env --swarm` prints its address"
        );
    }
    Ok(())
}

/// Returns the name and value of the setting that a `--swarm-opt` stands for.
fn setting(flag: &str) -> Option<(&str, &str)> {
    let pair = flag.strip_prefix("cluster-opt=swarm.").unwrap_or(flag).split_once('=');
    pair.filter(|(name, _)| ["strategy", "overcommit", "timeout"].contains(name))
}

/// Validates the `--swarm-*` flags, and returns the endpoint settings that they change. Only a master's flags change
/// any setting.
fn settings(options: &SwarmOptions) -> Result<Vec<(&str, &str)>, Failure> {
    let strategy =
        Some(("strategy", options.strategy.as_str())).filter(|(_, it)| !["", "spread"].contains(it));
    let all: Vec<_> =
        strategy.into_iter().chain(options.arbitrary_flags.iter().filter_map(|flag| setting(flag))).collect();
    for (name, value) in &all {
        let (is_valid, hint) = match *name {
            "strategy" => (STRATEGIES.contains(value), "use spread, binpack or random"),
            "timeout" => {
                (go_duration::parse(value).is_ok_and(|it| !it.is_zero()), "use a duration such as 5s")
            }
            _ => {
                (value.parse().is_ok_and(|it: f64| it.is_finite() && it > -1.0), "use a number such as 0.05")
            }
        };
        if !is_valid {
            return Err(Failure::new(format!("`{value}` is not a valid swarm {name}")).hint(hint));
        }
    }
    Ok(if options.master { all } else { Vec::new() })
}

/// Applies the flags of a machine that has just joined its cluster.
pub(crate) fn apply_flags(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    let options = &machine.record.host_options.swarm_options;
    if !options.is_swarm {
        return Ok(());
    }
    let Some(cluster) = cluster_of(context, machine) else { return Ok(()) };
    if discovery::is_served(context, &options.discovery) {
        let entry = match options.address.as_str() {
            "" => format!("{}:{ENGINE_PORT}", cluster.members[name].address),
            address if address.contains(':') => address.to_owned(),
            host => format!("{host}:{ENGINE_PORT}"),
        };
        discovery::register(context, &options.discovery, &entry)?;
    }
    if options.master {
        eprintln!("hint: `eval $(rmachine env --swarm {name})` points docker to the whole cluster");
    }
    store_settings(context, machine, true)
}

fn store_settings(context: &Context, machine: &Machine, replace: bool) -> Result<(), Failure> {
    let options = &machine.record.host_options;
    let Some(name) = &options.cluster else { return Ok(()) };
    if cluster::endpoint(machine, KV_PORT).is_none() {
        return Ok(());
    }
    for (setting, value) in settings(&options.swarm_options)? {
        let key = format!("{SETTINGS}{setting}");
        let txn = Txn::new()
            .when((!replace).then(|| compare::absent(key.clone())))
            .then([op::put(key, value.to_owned())]);
        kv::Kv::call_member(context, name, machine, async |client| Ok(client.txn(txn).await?))
            .map_err(|failure| failure.within(&format!("could not store the swarm {setting}")))?;
    }
    Ok(())
}

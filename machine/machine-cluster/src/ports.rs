//! Opens ports in a cluster's firewalls for the user, and warns about published ports that the firewalls still block.
//!
//! The rules are stored only at the provider, so they can be changed even if no machine is reachable.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::{Machine, READY_LIMIT, locked};
use machine_control::progress::Printer;
use machine_core::driver::Protocol;
use machine_core::firewall::{Ports, Rules, Source, admitting, closing, is_open};
use machine_core::ports::{ENGINE_PORT, SSH_PORT};
use machine_core::published::{Bindings, bindings_of_ingress, bindings_of_list};
use machine_types::MachineName;
use serde_json::Value;

use crate::firewall::{self, by_shared_firewall, in_session};
use crate::roster::{self, Change};
use crate::{cluster, keys, kubernetes};

const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the rules of each firewall, by the name of its driver. If a driver's machines have firewalls of their own with
/// different rules, each is listed as `DRIVER (MACHINE)`.
pub fn list(context: &Context, name: &MachineName) -> Result<BTreeMap<String, Rules>, Failure> {
    let machines = one_for_each_firewall(context, name)?;
    let mut found = Vec::new();
    for machine in &machines {
        found.push((&machine.record, rules(context, machine)?));
    }
    let mut listed = BTreeMap::new();
    for (record, rules) in &found {
        let driver = &record.driver_name;
        let differs = found.iter().any(|(other, theirs)| other.driver_name == *driver && theirs != rules);
        let key = if differs { format!("{driver} ({})", record.name) } else { driver.clone() };
        listed.insert(key, rules.clone());
    }
    Ok(listed)
}

/// Opens ports to these sources in each firewall.
pub fn open(
    context: &Context,
    name: &MachineName,
    ports: &[Ports],
    sources: &[Source],
) -> Result<(), Failure> {
    let machines = one_for_each_firewall(context, name)?;
    let _lock = firewall::lock(context, name)?;
    machines
        .iter()
        .try_for_each(|machine| change(context, machine, &admitting(ports, sources), &Rules::new()))
}

/// Removes the rules that open these ports to `sources`, or to any source if `sources` is empty. Nothing changes if any
/// removal is refused.
pub fn close(
    context: &Context,
    name: &MachineName,
    ports: &[Ports],
    sources: &[Source],
) -> Result<(), Failure> {
    let machines = one_for_each_firewall(context, name)?;
    let _lock = firewall::lock(context, name)?;
    let mut removals = Vec::new();
    for machine in &machines {
        let ssh = machine.driver.ssh().map_or(SSH_PORT, |ssh| ssh.port);
        let needed = [ssh, ENGINE_PORT].map(|port| Ports::one(Protocol::Tcp, port));
        removals.push(closing(&rules(context, machine)?, ports, sources, &needed).map_err(|port| {
            Failure::new(format!("rmachine needs {port}, which would be closed to every address")).hint(format!(
                "to restrict it: `rmachine cluster port add --cluster {name} {port} --from NETWORK`, then `rm` with `--from 0.0.0.0/0,::/0`"
            ))
        })?);
    }
    if let Some(missing) = ports.iter().find(|ports| removals.iter().flatten().all(|rule| rule.0 != **ports))
    {
        return Err(Failure::new(format!("cluster `{name}` has no such rule for {missing}"))
            .hint(format!("see `rmachine cluster port ls --cluster {name}`")));
    }
    machines
        .iter()
        .zip(&removals)
        .try_for_each(|(machine, remove)| change(context, machine, &Rules::new(), remove))
}

/// Removes those of these rules that each firewall has.
pub(crate) fn remove_rules(context: &Context, name: &MachineName, rules: &Rules) -> Result<(), Failure> {
    let machines = one_for_each_firewall(context, name)?;
    let _lock = firewall::lock(context, name)?;
    machines.iter().try_for_each(|machine| change(context, machine, &Rules::new(), rules))
}

/// Returns the ports that a cluster's containers, services and Kubernetes Services publish. Unlike a warning, a new
/// firewall must not miss any, so this fails unless every machine answers.
pub fn published(context: &Context, name: &MachineName) -> Result<BTreeSet<Ports>, Failure> {
    let mut bindings = Bindings::new();
    for machine in cluster::all_machines(context, name)? {
        let machine = provider::view(machine)?;
        bindings.extend(published_by_engine(context, &machine).ok_or_else(|| {
            Failure::new(format!(
                "the engine of `{}` does not say which ports it publishes",
                machine.record.name
            ))
            .hint(format!("see `rmachine status --cluster {name}`"))
        })?);
    }
    match kubernetes::status::published_ports(context, name, TIMEOUT) {
        Ok(of_services) => bindings.extend(of_services),
        // A user's request also fails if the cluster has no Kubernetes.
        Err(failure) if keys::is_login(&context.store.cluster(name)) => {
            eprintln!("note: no ports of Kubernetes are known: {}", failure.message);
        }
        Err(failure) => return Err(failure),
    }
    Ok(bindings.into_keys().map(|(it, _)| Ports::one(it.protocol, it.port)).collect())
}

/// Puts a machine that was created without a firewall behind its cluster's. The `open` ports stay open to all addresses.
pub fn add_firewall(
    context: &Context,
    name: &MachineName,
    machine: &MachineName,
    open: &[Ports],
) -> Result<(), Failure> {
    let members =
        Vec::from_iter(cluster::load(context, name)?.members.values().map(|it| IpAddr::from(it.address)));
    let (mut server, _lock) = locked(context, machine)?;
    // Other workstations must learn of the firewall. The first request covers an interruption, and the second a sync
    // that runs meanwhile.
    roster::request(context, &server, Change::Entry)?;
    let rules = admitting(open, &Source::ANYWHERE);
    server.drive(context, &Printer::new(machine), READY_LIMIT, |driver, session| {
        driver.add_cluster_firewall(session, name, &members, &rules)
    })?;
    roster::request(context, &server, Change::Entry)
}

/// Prints a warning if the cluster has machines to which its rules do not apply.
pub fn warn_of_outsiders(context: &Context, name: &MachineName) {
    let machines = cluster::all_machines(context, name).unwrap_or_default();
    let machines: Vec<Machine> = machines.into_iter().filter_map(|it| provider::view(it).ok()).collect();
    let outside = machines.iter().filter(|machine| !machine.driver.manages_firewall());
    let names: Vec<&str> = outside.map(|machine| machine.record.name.as_str()).collect();
    if !names.is_empty() {
        eprintln!("warning: the cluster's firewall does not apply to {}", names.join(", "));
    }
}

/// Prints a warning for each port that a container or service publishes but a firewall of the cluster blocks. Also
/// warns if a firewall was deleted.
pub fn warn_of_closed(context: &Context, name: &MachineName) {
    let machines = cluster::all_machines(context, name).unwrap_or_default();
    let machines: Vec<Machine> = machines.into_iter().filter_map(|it| provider::view(it).ok()).collect();
    let is_user = keys::is_login(&context.store.cluster(name));
    let mut closed: BTreeMap<Ports, String> = BTreeMap::new();
    for group in by_shared_firewall(name, &machines) {
        let mut published = published_by_engines(context, &group);
        // Errors are ignored here, because `status` reports a Kubernetes API that does not answer.
        published.extend(kubernetes::status::published_ports(context, name, TIMEOUT).unwrap_or_default());
        // Users need not have the provider's credentials, so do not ask for them without a reason.
        if is_user && published.is_empty() {
            continue;
        }
        let published =
            published.into_iter().map(|((it, _), owner)| (Ports::one(it.protocol, it.port), owner));
        match rules(context, group[0]) {
            Ok(rules) => closed.extend(published.filter(|(port, _)| !is_open(&rules, *port))),
            Err(failure) if is_user => {
                eprintln!("note: the firewall is not checked for published ports: {}", failure.message);
            }
            Err(failure) => {
                eprintln!("warning: {}", failure.message);
                if !failure.hint.is_empty() {
                    eprintln!("hint: {}", failure.hint);
                }
            }
        }
    }
    for (port, owner) in closed {
        eprintln!(
            "warning: `{owner}` publishes {port}, which the firewall closes: `rmachine cluster port add --cluster {name} {port}`"
        );
    }
}

/// Returns the ports that the machines publish at their public addresses. Machines that do not answer are skipped.
fn published_by_engines(context: &Context, machines: &[&Machine]) -> Bindings {
    thread::scope(|scope| {
        let names = machines.iter().map(|machine| &machine.record.name);
        let query = |name| published_by_engine(context, &firewall::load(context, name).ok()?);
        let queries = Vec::from_iter(names.map(|name| scope.spawn(move || query(name))));
        queries.into_iter().filter_map(|query| query.join().ok()?).flatten().collect()
    })
}

fn published_by_engine(context: &Context, machine: &Machine) -> Option<Bindings> {
    let public: Option<IpAddr> = machine.driver.address().and_then(|address| address.parse().ok());
    // The engine of another workstation's machine is reached through a relay, which `url` opens.
    let stored = Machine::load(context, &machine.record.name).ok()?;
    let url = if stored.driver.has_own_engine() { stored.url().ok()? } else { stored.driver.engine_url()? };
    let get = |path| {
        serde_json::from_slice::<Value>(&engine::get(&url, &machine.place.dir, path, TIMEOUT).ok()?).ok()
    };
    let mut bindings = bindings_of_list(&get("/containers/json")?);
    bindings.retain(|(_, only_at), _| only_at.is_none() || *only_at == public);
    bindings.extend(bindings_of_ingress(&get("/_node/ports").unwrap_or_default()));
    Some(bindings)
}

fn one_for_each_firewall(context: &Context, name: &MachineName) -> Result<Vec<Machine>, Failure> {
    let members = cluster::load(context, name)?.members;
    // Consider all machines, because a machine that has left the cluster is still behind the cluster's firewall.
    let machines: Vec<Machine> = context
        .store
        .names()?
        .iter()
        .filter_map(|machine| crate::firewall::load(context, machine).ok())
        .collect();
    let mut groups = by_shared_firewall(name, &machines);
    for machine in machines.iter().filter(|machine| members.contains_key(&machine.record.name)) {
        if machine.driver.manages_firewall() && machine.driver.cluster_network().is_none() {
            groups.push(vec![machine]);
        }
    }
    if groups.is_empty() {
        return Err(Failure::new(format!("cluster `{name}` has no firewall of its own")).hint(
            "clusters at Hetzner and DigitalOcean get one with `rmachine cluster harden`; on EC2, rmachine must manage the \
             security groups; local machines have `rmachine port`",
        ));
    }
    groups.iter().map(|group| crate::firewall::load(context, &group[0].record.name)).collect()
}

fn rules(context: &Context, machine: &Machine) -> Result<Rules, Failure> {
    in_session(context, machine, |session| machine.driver.firewall_rules(session))
}

fn change(context: &Context, machine: &Machine, add: &Rules, remove: &Rules) -> Result<(), Failure> {
    in_session(context, machine, |session| machine.driver.change_firewall(session, add, remove))
}

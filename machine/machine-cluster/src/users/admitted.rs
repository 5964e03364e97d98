//! Records which rules of a cloud's firewall were added for which user, so that they end with the user.
//!
//! Each rule of each user is a key `USER PORTS SOURCE` in the store. A rule that was there before is not recorded, unless it
//! is another user's too, and a rule stays until its last user is removed.

use std::collections::BTreeMap;
use std::net::IpAddr;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_core::driver::Protocol;
use machine_core::firewall::{Ports, Rules, Source, admitting};
use machine_core::ports::{ENGINE_PORT, FLEET_PORT, KV_PORT};
use machine_kubernetes::API_PORT;
use machine_types::MachineName;
use swarm_node::restore::keys::USERS_FIREWALL_RULES as PREFIX;

use crate::connection::{self, Connection};
use crate::{moved, ports};

type ByUser = BTreeMap<String, Rules>;

/// Opens the ports that a user needs to these sources.
pub fn admit(
    context: &Context,
    cluster: &MachineName,
    user: &str,
    sources: &[Source],
) -> Result<(), Failure> {
    let needed = [KV_PORT, FLEET_PORT].map(|port| Ports::one(Protocol::Tcp, port));
    let present = present_rules(context, cluster)?;
    let store = connect(context, cluster)?;
    let of_users: Rules = read(&store)?.into_values().flatten().collect();
    // The record comes first, so that an interruption leaves no rule without one.
    write(&store, user, &(&admitting(&needed, sources) - &(&present - &of_users)))?;
    ports::open(context, cluster, &needed, sources)
}

/// Returns whether rules are recorded for a user, who may have been removed already.
pub fn has_rules(context: &Context, cluster: &MachineName, user: &str) -> bool {
    connect(context, cluster).and_then(|store| read(&store)).is_ok_and(|all| all.contains_key(user))
}

/// Deletes the rules that only this user has. The provider is called only if there are any.
pub fn withdraw(context: &Context, cluster: &MachineName, user: &str) -> Result<(), Failure> {
    let all = read(&connect(context, cluster)?)?;
    if !all.contains_key(user) {
        return Ok(());
    }
    let rules = only_of(&all, user);
    if !rules.is_empty() {
        ports::remove_rules(context, cluster, &rules)?;
        rules.iter().for_each(|(ports, source)| eprintln!("the rule for {ports} from {source} is deleted"));
        // This workstation may be at the user's address.
        moved::admit_workstation(context, cluster);
    }
    connect(context, cluster)?
        .call(async |client| client.delete_prefix(format!("{PREFIX}{user} ")).await)
        .map(drop)
}

/// Records the rules with which a user's workstation has just admitted itself. `before` has the firewalls' earlier rules.
pub(crate) fn note_workstation(
    context: &Context,
    cluster: &MachineName,
    user: &str,
    members: &[Machine],
    before: &Rules,
) -> Result<(), Failure> {
    let mut answering = members.iter().filter(|member| moved::connect(member, ENGINE_PORT).is_ok());
    let Some(address) = answering.find_map(|member| own_address(context, &member.record.name)) else {
        return Ok(());
    };
    let ports = [KV_PORT, API_PORT, FLEET_PORT].map(|port| Ports::one(Protocol::Tcp, port));
    let added = &admitting(&ports, &[address.into()]) - before;
    if added.is_empty() { Ok(()) } else { write(&connect(context, cluster)?, user, &added) }
}

pub(crate) fn present_rules(context: &Context, cluster: &MachineName) -> Result<Rules, Failure> {
    Ok(ports::list(context, cluster)?.into_values().flatten().collect())
}

/// Returns this workstation's address as a member sees it.
fn own_address(context: &Context, member: &MachineName) -> Option<IpAddr> {
    let output = ssh::shell(&Machine::load(context, member).ok()?).ok()?.run("echo $SSH_CONNECTION").ok()?;
    Some(output.lines().last()?.split(' ').next()?.parse::<IpAddr>().ok()?.to_canonical())
}

fn only_of(all: &ByUser, user: &str) -> Rules {
    let others = all.iter().filter(|(other, _)| *other != user);
    others.fold(all.get(user).cloned().unwrap_or_default(), |left, (_, theirs)| &left - theirs)
}

fn connect(context: &Context, cluster: &MachineName) -> Result<Connection, Failure> {
    Ok(Connection::open(context, cluster, connection::TIMEOUT)?)
}

fn read(store: &Connection) -> Result<ByUser, Failure> {
    let stored = store.call(async |client| client.get_prefix(PREFIX).await)?;
    Ok(parse(stored.kvs.iter().filter_map(|pair| str::from_utf8(&pair.key[PREFIX.len()..]).ok())))
}

fn parse<'a>(keys: impl IntoIterator<Item = &'a str>) -> ByUser {
    let mut all = ByUser::new();
    for key in keys {
        if let [user, ports, source] = Vec::from_iter(key.split(' '))[..] {
            all.entry(user.to_owned()).or_default().extend(ports.parse().ok().zip(source.parse().ok()));
        }
    }
    all
}

fn write(store: &Connection, user: &str, rules: &Rules) -> Result<(), Failure> {
    for (ports, source) in rules {
        store.call(async |client| client.put(format!("{PREFIX}{user} {ports} {source}"), "").await)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_stays_while_another_user_has_it() {
        let all =
            parse(["ann 2379/tcp 192.0.2.0/24", "ann 2379/tcp 2001:db8::1/128", "bob 2379/tcp 192.0.2.0/24"]);
        assert_eq!(only_of(&all, "ann"), [("2379".parse().unwrap(), "2001:db8::1".parse().unwrap())].into());
        assert!(only_of(&all, "bob").is_empty() && only_of(&all, "eve").is_empty());
    }
}

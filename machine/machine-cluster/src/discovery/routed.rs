//! Implements `create --discovery` for machines that are not on a switch. They join over ssh as usual. An address list
//! determines which machines may join and which address each uses. A token is claimed for the cluster and lists its
//! members.

use std::net::Ipv4Addr;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

use super::hints::{Hints, call};
use crate::cluster;
use crate::routing::PeerAddress;

/// Rejects a URL that is unusable or belongs to another cluster, before any machine is created.
pub fn check(context: &Context, name: &MachineName, url: &str) -> Result<(), Failure> {
    let hints = Hints::read(context, url)?;
    if is_new(context, name)? {
        hints.require_unused(Some(&claimant(context, name)?))?;
    }
    Ok(())
}

/// Checks that the discovery URL allows a running machine to join, and returns the address that it joins with. `chosen`
/// is `--cluster-address`, and is returned unchanged if the URL is a token.
pub fn admit(
    context: &Context,
    name: &MachineName,
    url: &str,
    machine: &Machine,
    chosen: Option<PeerAddress>,
) -> Result<Option<PeerAddress>, Failure> {
    let hints = Hints::read(context, url)?;
    if let Some(token) = &hints.token {
        let is_ours = call(token.claim(&claimant(context, name)?))?;
        // If the cluster formed by itself, the token was claimed by its first machine instead of by this workstation.
        let is_recorded = cluster::find(context, name)?.is_some_and(|record| {
            record.members.values().any(|member| member.complete && hints.addresses.contains(&member.address))
        });
        return if is_ours || is_recorded { Ok(chosen) } else { Err(hints.taken()) };
    }
    let mut own: Vec<Ipv4Addr> = vec![chosen.unwrap_or_default().of(machine)?];
    if chosen.is_none() {
        own.extend(PeerAddress::Private.of(machine).ok());
    }
    let listed = hints.addresses.into_iter().find(|address| own.contains(address)).ok_or_else(|| {
        Failure::new(format!("{url} does not list `{}`, whose address is {}", machine.record.name, own[0]))
            .hint("add that address to the list, or use a token where addresses are not known in advance")
    })?;
    Ok(Some(PeerAddress::Fixed(listed)))
}

/// Saves the URL in the cluster's record, unless the record already has a URL. If `url` is a token, also registers the
/// members under it.
pub fn announce(context: &Context, name: &MachineName, url: &str) -> Result<(), Failure> {
    let lock = cluster::lock(context, name)?;
    let mut record = cluster::load(context, name)?;
    if record.discovery.is_empty() {
        url.clone_into(&mut record.discovery);
        cluster::save(context, &record)?;
    }
    drop(lock);
    let hints = Hints::read(context, url)?;
    let Some(token) = &hints.token else { return Ok(()) };
    let mut missing = record.members.values().filter(|member| !hints.addresses.contains(&member.address));
    missing.try_for_each(|member| call(token.register(member.address)))
}

fn is_new(context: &Context, name: &MachineName) -> Result<bool, Failure> {
    Ok(cluster::find(context, name)?.is_none_or(|record| record.members.is_empty()))
}

fn claimant(context: &Context, name: &MachineName) -> Result<String, Failure> {
    Ok(format!("{}-{name}", context.store.id()?.simple()))
}

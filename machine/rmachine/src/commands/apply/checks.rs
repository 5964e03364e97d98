//! Finds what would make a later step fail, before the first step changes anything. Drivers query their providers here.

use std::net::Ipv4Addr;

use apply_core::file::Group;
use apply_core::{Kind, Plan, Step};
use machine_cluster::routing::Network;
use machine_cluster::{backups, cluster};
use machine_control::drivers;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_types::MachineName;
use uuid::Uuid;

use super::host::JOINED;
use super::observe::has_record;
use super::{Run, existing, steps, users};
use crate::commands::create::{Create, from_file};
use crate::commands::upgrade::comparison::undoes_own_update;
use crate::commands::{set, tools};

pub(super) fn before_plan(run: &Run<'_>, plan: &Plan) -> Result<(), Failure> {
    let mut network = None;
    for step in &plan.steps {
        match step {
            Step::Create { names, .. } => {
                let group = steps::group(run, &names[0]);
                creation(run, group, names, &mut network)
                    .map_err(|failure| run.input.at(&group.at, failure))?;
            }
            Step::SetAndRestart { name, keys } => {
                let machine = Machine::load(run.context, name)?;
                set::check_resources(run.context, &machine, &steps::set_arguments(run, name, keys)?)
                    .map_err(|failure| run.input.at_setting(steps::group(run, name), &keys[0], failure))?;
            }
            Step::Upgrade { name, from, to }
                if !run.args.allow_downgrade
                    && undoes_own_update(&Machine::load(run.context, name)?, from, to)? =>
            {
                return Err(Failure::new(format!(
                    "`{name}` updates itself, and runs {from}, which is newer than {to}"
                ))
                .hint("raise `release` or leave it out, or add `--allow-downgrade`"));
            }
            Step::Remove { name, .. } if has_record(run.context, name)? => {
                provider::view(Machine::load(run.context, name)?)?.check_removal()?;
            }
            Step::Add(Kind::Unit, _) | Step::Update(Kind::Unit, _) | Step::Delete(Kind::Unit, _) => {
                tools::find(run.context, "fleetctl")?;
            }
            Step::Update(Kind::Backups, _) | Step::Add(Kind::Address, _) if !run.args.restore => {
                refuse_rehearsal(run)?;
            }
            Step::Add(Kind::User, name) => users::check_network(run, name, network)?,
            Step::Update(Kind::User, name) | Step::Delete(Kind::User, name) => users::refuse_own(run, name)?,
            _ => {}
        }
    }
    Ok(())
}

/// Fails if the cluster is a rehearsal, which must take neither the original's addresses nor its bucket.
fn refuse_rehearsal(run: &Run<'_>) -> Result<(), Failure> {
    let exists = cluster::find(run.context, run.cluster)?.is_some_and(|record| record.is_bootstrapped());
    if exists && backups::settings(run.context, run.cluster).is_ok_and(|settings| settings.source.is_some()) {
        return Err(Failure::new(format!("cluster `{}` is a rehearsal of a restore", run.cluster)).hint(
            "add `--restore --key FILE --rehearsal`; without `--rehearsal`, it takes over the file's addresses and bucket",
        ));
    }
    Ok(())
}

/// Checks a step that creates machines. `network` records the network of the plan's new machines.
/// The first machine sets it, and all later machines must agree.
fn creation(
    run: &Run<'_>,
    group: &Group,
    names: &[MachineName],
    network: &mut Option<Network>,
) -> Result<(), Failure> {
    if group.driver == JOINED {
        return Err(Failure::new(format!("`{}` has not joined cluster `{}`", names[0], run.cluster))
            .hint("let it join, or name a driver that can create it"));
    }
    refuse_taken_addresses(run, group, names)?;
    let kind = drivers::find(&group.driver)?;
    let create = Create::of_group(&run.input.file, group, names)?;
    let erases_disk = group.settings.iter().any(|it| it.flag.ends_with("-erase") && it.values == ["true"]);
    let may_destroy =
        erases_disk || create.may_erase_server(kind) || kind.takes_from_owner(&create.driver_flags.matches);
    if may_destroy && !run.args.prune {
        return Err(Failure::new(format!(
            "creating `{}` may erase or take over a server that exists",
            names[0]
        ))
        .hint("`--prune` allows that"));
    }
    let is_known = cluster::find(run.context, run.cluster)?.is_some_and(|record| record.is_bootstrapped());
    if may_destroy && !is_known && !run.args.new {
        return Err(Failure::new(format!(
            "this storage path does not know cluster `{}`, so `{}` may be running in it",
            run.cluster, names[0]
        ))
        .hint("if the cluster exists, run `rmachine cluster login` first; otherwise add `--new`"));
    }
    if !is_known {
        if may_destroy {
            // The server of a machine that has a record here belongs to an interrupted run of this storage path.
            let unrecorded =
                Vec::from_iter(names.iter().filter(|name| !run.context.store.exists(name)).cloned());
            existing::check_servers(run, group, kind, &create, &unrecorded)?;
        }
        existing::check_account(run, group, &create)?;
    }
    for name in names {
        let name = if !has_record(run.context, name)? {
            name.clone()
        } else if !run.context.store.load(name)?.is_complete() {
            continue;
        } else if kind.bare_metal().is_some() {
            // The name selects the machine's computer among those of its entry.
            name.clone()
        } else {
            // Check under a temporary name, because the machine to be replaced still has the real name at the provider.
            format!("new-{:.8}", Uuid::new_v4().to_string()).parse().expect("it is a valid name")
        };
        let own = from_file::check(run.context, &create, &name)?;
        if own != *network.get_or_insert(own) {
            return Err(Failure::new(
                "machines on this workstation's switch and machines elsewhere cannot reach each other",
            )
            .hint("make them two clusters"));
        }
    }
    Ok(())
}

/// Fails if a new machine would get another's address, as it does once the names of its entry have shifted.
fn refuse_taken_addresses(run: &Run<'_>, group: &Group, names: &[MachineName]) -> Result<(), Failure> {
    let Some(first) = group.setting("proxmox-address") else { return Ok(()) };
    for other in cluster::all_machines(run.context, run.cluster)? {
        let holder = &other.record.name;
        let Some(address) = other.driver.address() else { continue };
        let Some(name) = position_of(&first.values[0], &address).and_then(|index| group.names.get(index))
        else {
            continue;
        };
        if name != holder && names.contains(name) {
            return Err(Failure::new(format!("`{name}` would get {address}, which `{holder}` has")).hint(format!(
                "`proxmox-address` counts up in the order of `names`: move `{name}` to a place whose address is free"
            )));
        }
    }
    Ok(())
}

/// Returns the position in `names` that gets `address`, if the first name gets `first`, such as `192.168.1.50/24`.
fn position_of(first: &str, address: &str) -> Option<usize> {
    let number = |text: &str| text.parse().ok().map(Ipv4Addr::to_bits);
    number(address)?.checked_sub(number(first.split_once('/')?.0)?)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_belongs_to_the_position_that_counts_up_to_it() {
        let positions =
            ["10.0.0.253", "10.0.0.254", "10.0.1.1", "pve"].map(|it| position_of("10.0.0.254/16", it));
        assert_eq!(positions, [None, Some(0), Some(3), None]);
    }
}

//! `rmachine cluster leave`: moves a machine's workloads to other members, after which the machine continues alone.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::Membership;
use machine_control::machine::Machine;
use machine_driver::Attachment;
use machine_types::MachineName;
use machine_workstation::socket;

use crate::keys::MEMBER;
use crate::membership::{Departure, plan_departures};
use crate::{cluster, daemons, detached, firewall, join, kubernetes, roles, roster};

/// Removes machines from their clusters. The machines keep running.
pub fn leave(context: &Context, machines: &[MachineName], answer: Answer) -> Result<ExitCode, Failure> {
    leave_after(context, machines, answer, || Ok(()))
}

/// Removes machines as [`leave`] does. `prepare` runs after all checks, and before the machines are drained.
pub fn leave_after(
    context: &Context,
    machines: &[MachineName],
    answer: Answer,
    prepare: impl FnOnce() -> Result<(), Failure>,
) -> Result<ExitCode, Failure> {
    let _turns = crate::turn::take_around(context, machines, "cluster leave")?;
    let _keys = kubernetes::borrowed::keys_around(context, machines);
    let mut marks = BTreeSet::new();
    for name in machines {
        let machine = Machine::load(context, name)?;
        check_can_stay_alone(&machine)?;
        let record = machine.record;
        let own_marks = detached::marks(context, record.id)?;
        if record.host_options.cluster.is_none() && own_marks.is_empty() {
            return Err(Failure::new(format!("machine `{name}` is in no cluster")));
        }
        marks.extend(own_marks);
    }
    let departures = plan_departures(context, cluster::all(context)?, machines, answer)?;
    prepare()?;
    departures.iter().try_for_each(|it| it.drain(context, answer == Answer::Yes))?;
    marks.into_iter().try_for_each(remove_file)?;
    for departure in departures {
        for name in departure.machines() {
            roles::remember(context, departure.cluster(), &Machine::load(context, name)?)?;
        }
        for name in departure.machines() {
            leave_one(context, &departure, name)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails if no workstation could manage the machine outside its cluster.
fn check_can_stay_alone(machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    let Some(member) = Membership::of(&machine.record) else { return Ok(()) };
    let is_disowned =
        roster::records::stored_entry(&machine.place.dir).is_some_and(|entry| entry.is_disowned);
    let reason = match member.origin {
        None => "joined by itself",
        Some(_) if is_disowned => "no longer accepts the keys of the workstation that created it",
        Some(_) => return Ok(()),
    };
    Err(Failure::new(format!("`{name}` {reason}, and is reached only as a member of its cluster"))
        .hint(format!("`rmachine rm {name}` removes it")))
}

fn leave_one(context: &Context, departure: &Departure, name: &MachineName) -> Result<(), Failure> {
    let _lock = context.lock(name)?;
    departure.depart(context, name)?;
    let machine = detach(context, name)?;
    daemons::stop(&machine);
    if machine.is_created_elsewhere() {
        socket::forget(context, name);
        context.store.remove(name)?;
        eprintln!(
            "note: `{name}` keeps running, and only the workstation that created it lists it from now on"
        );
    }
    Ok(())
}

/// Strips a machine's configuration down to what it needs outside a cluster. The machine runs unchanged until its next
/// start.
pub(crate) fn detach(context: &Context, name: &MachineName) -> Result<Machine, Failure> {
    let mut machine = Machine::load(context, name)?;
    // Its certificate was revoked: should the machine join again, it needs another.
    MEMBER.iter().try_for_each(|file| remove_file(machine.place.dir.join(file)))?;
    kubernetes::departure::release(context, &mut machine)?;
    firewall::leave(context, &machine);
    machine.record.host_options.cluster = None;
    join::attach(context, &mut machine, Attachment::Detached)?;
    Ok(machine)
}

pub(crate) fn remove_file(path: PathBuf) -> Result<(), Failure> {
    std::fs::remove_file(&path)
        .or_else(|error| if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
        .map_err(|error| Failure::because(format!("could not remove {}", path.display()), &error))
}

/// Drains a machine, and waits until its units and tasks have moved to other machines. Does nothing if no other machine
/// has finished joining the cluster.
pub fn drain(context: &Context, cluster: &MachineName, name: &MachineName) -> Result<(), Failure> {
    let drained = crate::drain::drain(context, cluster, std::slice::from_ref(name), false)?;
    drained.problems.into_iter().next().map_or(Ok(()), |problem| Err(Failure::new(problem)))
}

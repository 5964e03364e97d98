//! `rmachine cluster leave`: moves a machine's workloads to other members, after which the machine continues alone.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::Membership;
use machine_control::machine::Machine;
use machine_driver::Attachment;
use machine_types::MachineName;
use machine_workstation::socket;
use uuid::Uuid;

use crate::keys::MEMBER;
use crate::kv::{Kv, eventually};
use crate::membership::{Departure, plan_departures};
use crate::{cluster, daemons, detached, firewall, join, kubernetes, roles, roster};

/// How long to wait for units to move away from a machine that leaves.
const MOVE_LIMIT: Duration = Duration::from_secs(15);
/// How long to wait for the next swarm task to move away. The task's replacement may have to pull an image and become
/// healthy first.
const TASK_LIMIT: Duration = Duration::from_secs(120);

/// Removes machines from their clusters. The machines keep running.
pub fn leave(context: &Context, machines: &[MachineName], answer: Answer) -> Result<ExitCode, Failure> {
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
    departures.iter().try_for_each(|it| kubernetes::departure::drain(context, it, answer == Answer::Yes))?;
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
    if departure.has_others()
        && let Err(failure) = drain(context, departure.cluster(), name)
    {
        eprintln!("warning: what runs on `{name}` stops without moving first: {}", failure.message);
    }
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
    let stored = cluster::load(context, cluster)?;
    let id = stored.members.get(name).and_then(|member| member.machine);
    let Some(id) = id else { return Ok(()) };
    if stored.others(name).next().is_none() {
        return Ok(());
    }
    let kv = Kv::of(context, cluster)?;
    kv.drain_machine(id)?;
    let units_moved = eventually(context, MOVE_LIMIT, || {
        let units = kv.fleet("/units")?;
        let here = id.simple().to_string();
        let left = units["units"].as_array().into_iter().flatten().filter(|unit| unit["machineID"] == *here);
        let names: Vec<&str> = left.filter_map(|unit| unit["name"].as_str()).collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!("{} cannot move within {} s", names.join(", "), MOVE_LIMIT.as_secs())))
    });
    units_moved.and(wait_for_tasks(context, &kv, id))
}

/// Waits until a machine's swarm tasks have moved. Tasks move in their service's update order, which can take long, so
/// the timeout restarts whenever a task leaves the machine.
fn wait_for_tasks(context: &Context, kv: &Kv, id: Uuid) -> Result<(), Failure> {
    let mut remaining = kv.tasks_on(id)?.len();
    while remaining > 0 {
        remaining = eventually(context, TASK_LIMIT, || {
            let tasks = kv.tasks_on(id)?;
            if tasks.len() < remaining {
                return Ok(tasks.len());
            }
            Err(Failure::new(format!("{} did not move within {} s", tasks.join(", "), TASK_LIMIT.as_secs())))
        })?;
    }
    Ok(())
}

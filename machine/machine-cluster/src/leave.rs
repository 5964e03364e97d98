//! `rmachine cluster leave`: moves a machine's workloads to other members, after which the machine continues alone.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::planner::{Approval, Plan};
use machine_driver::Attachment;
use machine_types::{MachineName, State};

use crate::keys::MEMBER;
use crate::membership::{Departure, Purpose, add_departures};
use crate::roster::records;
use crate::{cluster, daemons, firewall, join, kubernetes, roles, roster, users};

const STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Removes machines from their clusters. The machines keep running.
pub fn leave(context: &Context, machines: &[MachineName], answer: Answer) -> Result<ExitCode, Failure> {
    let mut plan = Plan::default();
    let _turns = crate::turn::take_around(context, machines, "cluster leave")?;
    let leaving = Leaving::plan(context, machines, answer, &mut plan)?;
    if let Some(approval) = plan.approve(answer.into())? {
        leaving.perform(context, &approval)?;
        forget_others_machines(context, machines)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Deletes the records of those machines that have left, and that another workstation created.
pub fn forget_others_machines(context: &Context, machines: &[MachineName]) -> Result<(), Failure> {
    for name in machines {
        let _lock = context.lock(name)?;
        let machine = Machine::load(context, name)?;
        let Some(entry) = records::stored_entry(&machine.place.dir) else { continue };
        crate::former_members::give_up_login(context, &machine);
        let source = machine.capabilities().cached_from;
        if entry.is_disowned || source.is_some_and(|cluster| users::recovery_key::was_used(context, &cluster))
        {
            eprintln!(
                "note: `{name}` keeps running, and this workstation lists it, because its creator's keys are gone; its \
                 engine is reached over ssh until it joins again"
            );
        } else if records::delete_if_cached(context, &machine.record)? {
            eprintln!(
                "note: `{name}` keeps running, and only the workstation that created it lists it from now on"
            );
        }
    }
    Ok(())
}

/// Machines that are about to leave their clusters. The caller holds the clusters' locks.
pub struct Leaving {
    /// Each machine with its cluster.
    clusters: Vec<(MachineName, MachineName)>,
    departures: Vec<Departure>,
    is_confirmed: bool,
}

impl Leaving {
    /// Checks that the machines can leave, and adds the consequences to `plan`. Changes nothing.
    pub fn plan(
        context: &Context,
        machines: &[MachineName],
        answer: Answer,
        plan: &mut Plan,
    ) -> Result<Self, Failure> {
        let mut clusters = Vec::new();
        for name in machines {
            let machine = Machine::load(context, name)?;
            let cluster = roster::listing(context, name).map(|(cluster, _)| cluster);
            let cluster = cluster.or(machine.record.host_options.cluster.clone());
            let cluster =
                cluster.ok_or_else(|| Failure::new(format!("machine `{name}` is in no cluster")))?;
            if !machine.capabilities().can_be_provisioned {
                return Err(Failure::new(format!(
                    "`{name}` joined by itself, and is reached only as a member of its cluster"
                ))
                .hint(format!("`rmachine rm {name}` removes it")));
            }
            plan.step(format!("About to take {name} out of cluster `{cluster}`"));
            clusters.push((name.clone(), cluster));
        }
        let departures =
            add_departures(context, cluster::all(context)?, machines, answer, Purpose::Leave, plan)?;
        Ok(Self { clusters, departures, is_confirmed: answer == Answer::Yes })
    }

    /// Drains the machines, and takes them out. This workstation keeps the records of all of them.
    pub fn perform(mut self, context: &Context, _: &Approval) -> Result<(), Failure> {
        let machines = Vec::from_iter(self.clusters.iter().map(|(name, _)| name.clone()));
        let _keys = kubernetes::borrowed::keys_around(context, &machines);
        for departure in self.departures {
            for name in departure.machines() {
                roles::remember(context, departure.cluster(), &Machine::load(context, name)?)?;
            }
            departure.begin(context, self.is_confirmed)?;
            for name in departure.machines() {
                let _lock = context.lock(name)?;
                departure.depart(context, name)?;
                release(context, departure.cluster(), name, true)?;
                self.clusters.retain(|(other, _)| other != name);
            }
        }
        // The rest are former members, which a recovery or an interrupted command has taken out of the store.
        for (name, cluster) in &self.clusters {
            let _lock = context.lock(name)?;
            let state = Machine::load(context, name)?.state(STATE_TIMEOUT);
            release(context, cluster, name, state.is_ok_and(|state| state == State::Running))?;
        }
        Ok(())
    }
}

/// Finishes the departure of a machine that is no longer a member. The caller holds the machine's lock.
fn release(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
    may_run: bool,
) -> Result<(), Failure> {
    let machine = detach(context, name)?;
    if may_run {
        daemons::stop(&machine);
    }
    roster::request_removal(context, cluster, machine.record.id)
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
    let drained = crate::older_images::drain::drain(context, cluster, std::slice::from_ref(name), false)?;
    drained.problems.into_iter().next().map_or(Ok(()), |problem| Err(Failure::new(problem)))
}

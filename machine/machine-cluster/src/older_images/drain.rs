//! Drains machines from the workstation, for a cluster whose leader cannot perform a stored removal. The rules are those
//! of `fleet_lock::removal`.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_types::{MachineName, State};

use crate::kv::{Kv, wait};
use crate::restart_lock::RestartLock;
use crate::{cluster, joined, kubernetes};

/// How long to wait for another machine to finish its restart.
const RESTART_LIMIT: Duration = Duration::from_secs(300);
/// How long to wait for the next unit to move away.
const UNIT_LIMIT: Duration = Duration::from_secs(15);
/// How long to wait for the next swarm task to move away. The task's replacement may have to pull an image and become
/// healthy first.
const TASK_LIMIT: Duration = Duration::from_secs(120);
const POD_LIMIT: Duration = Duration::from_secs(300);
/// The limit for pods in a forced removal. It is enough for pods with the default grace period.
const FORCED_POD_LIMIT: Duration = Duration::from_secs(45);
const STATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a drain after which the machines may leave.
#[derive(Default)]
pub(crate) struct Drained {
    /// The name and the fleet id of each machine that was not drained before.
    machines: Vec<(MachineName, String)>,
    /// The reasons why some workloads have not moved.
    pub(crate) problems: Vec<String>,
}

/// A running machine that leaves.
struct Leaving {
    machine: Machine,
    id: String,
    printer: Printer,
}

/// Drains those of the machines that run, and waits until their workloads have moved. Does nothing if no member that
/// stays has finished joining the cluster.
///
/// If pods remain, the drain is undone and fails, unless `force` is set. `force` also skips the wait for the lock.
pub(crate) fn drain(
    context: &Context,
    cluster: &MachineName,
    names: &[MachineName],
    force: bool,
) -> Result<Drained, Failure> {
    let record = cluster::load(context, cluster)?;
    let mut drained = Drained::default();
    if !record.members.iter().any(|(name, member)| member.complete && !names.contains(name)) {
        return Ok(drained);
    }
    let id_of = |name: &MachineName| joined::fleet_id(context, name, record.members.get(name)?);
    let running = |name: &MachineName| {
        let machine = Machine::load(context, name).ok()?;
        let leaving = Leaving { id: id_of(name)?, printer: Printer::new(name), machine };
        matches!(leaving.machine.state(STATE_TIMEOUT), Ok(State::Running)).then_some(leaving)
    };
    let leaving: Vec<Leaving> = names.iter().filter_map(running).collect();
    let Some(first) = leaving.first() else { return Ok(drained) };
    let lock = RestartLock::of(context, &first.machine)?;
    if !force {
        let own: Vec<String> = names.iter().filter_map(id_of).collect();
        let is_free = wait(context, &first.printer, RESTART_LIMIT, || check_free(&lock, &own));
        context.cancel().check()?;
        failure::warn(is_free);
    }
    // An unfinished upgrade may have left the lock with this machine, and would end the drain along with the lock.
    lock.abandon();

    let kv = Kv::of(context, cluster)?;
    let has_kubernetes = matches!(kubernetes::installed(context, cluster), Ok(Some(_)));
    let moved = drained.begin(&kv, &leaving).and_then(|()| {
        // A drained machine is granted the lock at once, or is refused it for a reason that does not stop a removal.
        if let Err(failure) = lock.try_take() {
            tracing::debug!(why = failure.message, "draining without the restart lock");
        }
        if has_kubernetes { wait_for_pods(context, &leaving, force) } else { Ok(()) }
    });
    let must_stay = moved.is_err() && has_kubernetes && !force;
    if moved.is_ok() {
        let failures = leaving.iter().filter_map(|it| wait_for_workloads(context, &kv, it).err());
        drained.problems.extend(failures.map(|failure| failure.message));
    }
    lock.abandon();
    if must_stay || context.cancel().is_cancelled() {
        names.iter().for_each(|name| drained.undo(context, cluster, name));
        context.cancel().check()?;
        let hint = "the machines stay in the cluster; with `-f` they go although pods are left";
        return moved.map(|()| drained).map_err(|failure| failure.hint(hint));
    }
    drained.problems.extend(moved.err().map(|failure| failure.message));
    Ok(drained)
}

impl Drained {
    /// Drains all the machines before anything is awaited, so that no workload moves to another machine that leaves.
    fn begin(&mut self, kv: &Kv, leaving: &[Leaving]) -> Result<(), Failure> {
        let listed = kv.fleet("/machines")?;
        for Leaving { machine, id, .. } in leaving {
            let mut known = listed["machines"].as_array().into_iter().flatten();
            if !known.any(|it| it["id"] == **id && it["draining"] == true) {
                self.machines.push((machine.record.name.clone(), id.clone()));
                kv.set_draining(id, true)?;
            }
        }
        Ok(())
    }

    /// Lets a machine that stays after all take workloads again, unless an administrator had drained it.
    pub(crate) fn undo(&self, context: &Context, cluster: &MachineName, name: &MachineName) {
        if let Some((_, id)) = self.machines.iter().find(|(drained, _)| drained == name) {
            failure::warn(Kv::of(context, cluster).and_then(|kv| kv.set_draining(id, false)));
        }
    }
}

/// Fails while a machine other than those with the ids in `own` holds the lock.
fn check_free(lock: &RestartLock, own: &[String]) -> Result<(), Failure> {
    // If no fleetd answers, the drain reports it.
    let holders = lock.overview().unwrap_or_default().holders;
    match holders.iter().find(|holder| !own.contains(&holder.client.id)) {
        Some(holder) => Err(Failure::new(format!("the restart lock is held by {}", holder.name))),
        None => Ok(()),
    }
}

fn wait_for_pods(context: &Context, leaving: &[Leaving], force: bool) -> Result<(), Failure> {
    let limit = if force { FORCED_POD_LIMIT } else { POD_LIMIT };
    leaving.iter().try_for_each(|it| kubernetes::departure::wait_for_pods(context, &it.machine, limit))
}

/// Waits until a machine has neither units nor swarm tasks. Tasks move in their service's update order, which can take
/// long, so the timeout restarts whenever something leaves the machine.
fn wait_for_workloads(context: &Context, kv: &Kv, leaving: &Leaving) -> Result<(), Failure> {
    let mut remaining = usize::MAX;
    let mut limit = UNIT_LIMIT;
    while remaining > 0 {
        let progress = wait(context, &leaving.printer, limit, || {
            let tasks = kv.tasks_on(&leaving.id)?;
            let limit = if tasks.is_empty() { UNIT_LIMIT } else { TASK_LIMIT };
            let left = [kv.units_on(&leaving.id)?, tasks].concat();
            if left.len() < remaining {
                return Ok((left.len(), limit));
            }
            Err(Failure::new(format!("it still runs {}", left.join(", "))))
        });
        let name = &leaving.machine.record.name;
        (remaining, limit) =
            progress.map_err(|it| it.within(&format!("what runs on `{name}` stops without moving first")))?;
    }
    Ok(())
}

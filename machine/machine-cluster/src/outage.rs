//! Stops or restarts members without an outage of their workloads, and says in a plan what happens to those.

use std::collections::BTreeSet;
use std::time::Duration;

use http::Method;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::planner::Plan;
use machine_control::progress::Printer;
use machine_types::MachineName;
use serde_json::Value;
use swarm_api::node_id;
use swarm_api::volumes::Volume;

use crate::kv::Kv;
use crate::restart_lock::RestartLock;
use crate::{cluster, joined, quorum};

const VOLUMES_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the machines come back, which decides how many of them are off at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Absence {
    /// They return one after another, as after a restart.
    Brief,
    /// They stay off until the user starts them.
    Lasting,
    /// They leave their cluster, whose store then needs fewer votes.
    Permanent,
}

/// The members whose workloads can move to others before they go down.
#[derive(Debug, Default)]
pub struct Drains {
    machines: BTreeSet<MachineName>,
}

impl Drains {
    /// Finds the members that can be drained, and adds each member's tasks and units to the plan. Without `may_drain`,
    /// the plan says that they stop. A cluster that does not answer adds nothing, since the command may be its repair.
    pub fn plan(
        context: &Context,
        names: &[MachineName],
        absence: Absence,
        may_drain: bool,
        plan: &mut Plan,
    ) -> Self {
        let mut drains = Self::default();
        for name in cluster::names_around(context, names) {
            if let Err(failure) = drains.plan_in(context, &name, names, absence, may_drain, plan) {
                tracing::debug!(cluster = %name, why = failure.message, "workloads not listed");
            }
        }
        drains
    }

    fn plan_in(
        &mut self,
        context: &Context,
        cluster: &MachineName,
        names: &[MachineName],
        absence: Absence,
        may_drain: bool,
        plan: &mut Plan,
    ) -> Result<(), Failure> {
        let Some(record) = cluster::find(context, cluster)? else { return Ok(()) };
        let seen = quorum::observe(context, &record)?;
        if seen.statuses.is_empty() || !seen.quorum.has_majority() {
            return Ok(());
        }
        let mut kv = Kv::of(context, cluster)?;
        kv.retain(|name| seen.statuses.contains_key(name));
        let registered = kv.fleet("/machines")?;
        let listing =
            kv.call_volumes(Method::GET, "/volumes", &Value::Null, VOLUMES_TIMEOUT)?.unwrap_or_default();
        let mut volumes: Vec<Volume> = serde_json::from_value(listing["volumes"].clone()).unwrap_or_default();
        // A replicated volume with two current copies is handed over.
        let replicated = || listing["replicated"].as_array().into_iter().flatten();
        volumes.retain(|volume| !replicated().any(|it| it["id"] == *volume.id && it["is_redundant"] == true));
        let has_others = record.members.keys().any(|name| !names.contains(name));
        let down_at_once = if absence == Absence::Brief { 1 } else { names.len() };
        let takes_all =
            seen.statuses.len() <= down_at_once && seen.statuses.keys().all(|it| names.contains(it));
        if absence != Absence::Permanent && has_others && takes_all {
            plan.effect(format!(
                "stops: the store of `{cluster}`, so the workers' tasks run on, but nothing can change"
            ));
        }
        for (name, member) in record.members.iter().filter(|(name, _)| names.contains(name)) {
            let Some(id) = joined::fleet_id(context, name, member) else { continue };
            if !registered["machines"].as_array().into_iter().flatten().any(|it| it["id"] == *id) {
                continue;
            }
            let down = if absence == Absence::Brief { std::slice::from_ref(name) } else { names };
            let is_drained =
                may_drain && (absence == Absence::Permanent || quorum::can_spare(&seen.quorum, down));
            if is_drained {
                self.machines.insert(name.clone());
            }
            let workloads = [kv.tasks_on(&id)?, kv.units_on(&id)?].concat().join(", ");
            if workloads.is_empty() {
                continue;
            }
            plan.effect(if is_drained {
                format!("drain: `{name}` first hands over what can run elsewhere, of {workloads}")
            } else {
                format!("stops: {workloads} on `{name}`")
            });
            // A removal has its own lines about volumes, which it moves.
            if is_drained && absence != Absence::Permanent {
                let staying =
                    volumes.iter().filter(|it| node_id(&it.machine) == node_id(&id) && !it.users.is_empty());
                for Volume { name: volume, users, .. } in staying {
                    let users = Vec::from_iter(users.iter().map(String::as_str)).join(", ");
                    plan.effect(format!(
                        "unavailable: the data of {users}, whose volume {volume} stays on `{name}`"
                    ));
                }
            }
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    /// Runs `work`, which takes a machine down, once the machine is drained under its cluster's restart lock. After a
    /// brief absence, waits until the machine's tasks and units run again.
    pub fn around(
        &self,
        context: &Context,
        machine: &mut Machine,
        absence: Absence,
        limit: Duration,
        work: impl FnOnce(&mut Machine) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let name = machine.record.name.clone();
        if !self.machines.contains(&name) {
            return work(machine);
        }
        let lock = RestartLock::of(context, machine)?;
        // A machine that is gone may hold the lock for good, and this command may be the repair.
        if let Some(holder) = lock.other_holder() {
            eprintln!("warning: `{name}` is not drained first, because {holder} holds the restart lock");
            return work(machine);
        }
        let printer = Printer::new(&name);
        lock.take(context, &printer, limit).map_err(|failure| {
            failure
                .within(&format!("`{name}` is not drained, and keeps running"))
                .hint("`-f` skips the drain")
        })?;
        let outcome = work(machine).and_then(|()| {
            if absence == Absence::Lasting {
                return Ok(());
            }
            lock.wait_for_return(context, machine);
            lock.release(context, &printer, limit)
        });
        if outcome.is_err() || absence == Absence::Lasting {
            lock.abandon();
        }
        outcome
    }
}

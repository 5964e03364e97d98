//! Describes what happens when machines go down, for `stop`, `restart`, `kill`, `pause` and `upgrade`.

use machine_cluster::outage::{Absence, Drains};
use machine_cluster::quorum;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::PXE;
use machine_control::machine::Machine;
use machine_control::planner::Plan;
use machine_types::{MachineName, State};

use super::STATE_LIMIT;
use crate::manager::Manager;

/// The drivers whose providers charge for a server that is off, and what they charge for.
const BILLED: [(&str, &str); 3] = [("amazonec2", "disk"), ("digitalocean", "server"), ("hetzner", "server")];

/// How a command takes machines down.
#[derive(Clone, Copy)]
pub(crate) struct Outage<'a> {
    /// The command, as the user types it.
    pub(crate) verb: &'a str,
    pub(crate) absence: Absence,
    pub(crate) may_drain: bool,
    /// Whether the machines keep their memory.
    pub(crate) keeps_memory: bool,
}

impl Outage<'_> {
    pub(crate) fn plan(self, context: &Context, names: &[MachineName]) -> Result<(Plan, Drains), Failure> {
        let mut plan = self.plan_of_machines(context, names);
        for risk in quorum::risks(context, names, self.absence, self.verb)? {
            plan.risk(risk);
        }
        let drains = Drains::plan(context, names, self.absence, self.may_drain, &mut plan);
        Ok((plan, drains))
    }

    /// Returns the part of the plan that does not concern the machines' clusters.
    pub(crate) fn plan_of_machines(self, context: &Context, names: &[MachineName]) -> Plan {
        let mut plan = Plan::default();
        let list = Vec::from_iter(names.iter().map(MachineName::as_str)).join(", ");
        plan.step(format!("About to {} {list}", self.verb));
        for machine in names.iter().filter_map(|name| Machine::load(context, name).ok()) {
            if self.absence == Absence::Lasting {
                add_bill(&machine, &mut plan);
            }
            if !self.keeps_memory {
                add_data_in_memory(machine, &mut plan);
            }
        }
        plan
    }
}

fn add_bill(machine: &Machine, plan: &mut Plan) {
    let origin = machine.origin();
    let driver = origin.as_ref().map_or(&machine.record.driver_name, |origin| &origin.driver);
    if let Some((_, item)) = BILLED.iter().find(|(name, _)| name == driver) {
        let name = &machine.record.name;
        plan.effect(format!("billed: the {item} of `{name}` still costs money while it is off ({driver})"));
    }
}

/// Adds the volumes of a computer that boots from the network, which usually has them only in its memory.
fn add_data_in_memory(machine: Machine, plan: &mut Plan) {
    if machine.record.driver_name != PXE || !matches!(machine.state(STATE_LIMIT), Ok(State::Running)) {
        return;
    }
    let name = machine.record.name.clone();
    let volumes = Manager::at(machine).and_then(|engine| engine.local_volumes()).unwrap_or_default();
    if !volumes.is_empty() {
        plan.loss(format!(
            "lost: unless `{name}` keeps its state on a disk, its volumes {}",
            volumes.join(", ")
        ));
    }
}

//! `rmachine cluster leave`: moves the machines' volumes away, and takes the machines off their cluster.

use std::process::ExitCode;

use clap::Args;
use machine_cluster::leave::{self, Leaving};
use machine_cluster::turn;
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::planner::Plan;
use machine_types::MachineName;

use crate::commands::force::Planned;
use crate::volumes::departure::{Action, DestroyVolumes, Request};

/// Flags of `cluster leave`.
#[derive(Debug, Args)]
pub(super) struct Leave {
    /// Names of machines
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<MachineName>,
    #[command(flatten)]
    planned: Planned,
    #[command(flatten)]
    destroy: DestroyVolumes,
}

pub(super) fn run(context: &Context, args: &Leave) -> Result<ExitCode, Failure> {
    let Leave { machines, planned, destroy } = args;
    let consent = planned.consent();
    let locked = if consent.is_dry_run { &[] } else { machines.as_slice() };
    let _turns = turn::take_around(context, locked, "cluster leave")?;
    let mut plan = Plan::default();
    let leaving = Leaving::plan(context, machines, consent.answer, &mut plan)?;
    // The machines keep their disks, so a volume that does not move is not lost.
    let tolerate = |failure: Failure| {
        if consent.answer != Answer::Yes || !destroy.words.is_empty() || context.cancel().is_cancelled() {
            return Err(failure);
        }
        failure::warn(Err(failure.hint("")));
        Ok(())
    };
    let volumes = Request::new(machines, Action::Leave, &destroy.words).plan(context);
    let volumes = volumes.or_else(|failure| tolerate(failure).map(|()| Default::default()))?;
    volumes.add_to(&mut plan, &destroy.words);
    let Some(approval) = plan.approve(consent)? else { return Ok(ExitCode::SUCCESS) };
    volumes.evacuate(context).or_else(tolerate)?;
    leaving.perform(context, &approval)?;
    leave::forget_others_machines(context, machines)?;
    volumes.settle(context).map(|()| ExitCode::SUCCESS)
}

//! `rmachine cluster leave`: moves the machines' volumes away, and takes the machines off their cluster.

use std::process::ExitCode;

use clap::Args;
use machine_cluster::leave;
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_types::MachineName;

use crate::commands::force::Force;
use crate::volumes::departure::{Action, DestroyVolumes, Plan, Request};

/// Flags of `cluster leave`.
#[derive(Debug, Args)]
pub(super) struct Leave {
    /// Names of machines
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<MachineName>,
    #[command(flatten)]
    force: Force,
    #[command(flatten)]
    destroy: DestroyVolumes,
}

pub(super) fn run(context: &Context, args: &Leave) -> Result<ExitCode, Failure> {
    let answer = args.force.answer();
    let given_up = &args.destroy.words;
    let mut volumes = Plan::default();
    let mut evacuate = || {
        volumes = Request::new(&args.machines, Action::Leave, given_up).plan(context)?;
        volumes.present(given_up)?;
        volumes.evacuate(context)
    };
    let code = leave::leave_after(context, &args.machines, answer, || match evacuate() {
        // The machines keep their disks, so a volume that does not move is not lost.
        Err(failure) if answer == Answer::Yes && given_up.is_empty() && !context.cancel().is_cancelled() => {
            failure::warn(Err(failure.hint("")));
            Ok(())
        }
        result => result,
    })?;
    volumes.settle(context).map(|()| code)
}

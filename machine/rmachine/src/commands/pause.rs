//! `rmachine pause` and `resume`: halt a machine while keeping its memory, and let it continue.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::outage::Absence;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{READY_LIMIT, all_known, locked};
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_types::{MachineName, State};

use crate::commands::force::Planned;
use crate::commands::power::already;
use crate::commands::power::plan::Outage;

/// Flags of `pause`.
#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    planned: Planned,
}

const STATE_LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn pause(context: &Context, args: &Pause) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    let outage = Outage { verb: "pause", absence: Absence::Lasting, may_drain: false, keeps_memory: true };
    if outage.plan(context, &names)?.0.approve(args.planned.consent())?.is_none() {
        return Ok(ExitCode::SUCCESS);
    }
    each(&names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        match machine.state(STATE_LIMIT)? {
            State::Paused => return Err(already(name, "paused")),
            State::Stopped => return Err(not_running(name)),
            _ => {}
        }
        let printer = Printer::new(name);
        machine.drive(context, &printer, READY_LIMIT, |driver, session| driver.pause(session))?;
        printer.step("paused");
        eprintln!("hint: `rmachine resume {name}` resumes it; it keeps its memory meanwhile");
        Ok(())
    })
}

pub(crate) fn resume(context: &Context, names: &[String]) -> Result<ExitCode, Failure> {
    each(&all_known(context, names)?, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        match machine.state(STATE_LIMIT)? {
            State::Running | State::Starting => return Err(already(name, "running")),
            State::Stopped => return Err(not_running(name)),
            _ => {}
        }
        let printer = Printer::new(name);
        machine.drive(context, &printer, READY_LIMIT, |driver, session| driver.resume(session))?;
        printer.step("running");
        Ok(())
    })
}

fn not_running(name: &MachineName) -> Failure {
    Failure::compat("Host is not running").hint(format!("start it with `rmachine start {name}`"))
}

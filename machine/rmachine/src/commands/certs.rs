//! `rmachine regenerate-certs` and `provision`: copy new keys and settings to a running machine. They use ssh, so they
//! work even when the machine's certificate has expired.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_cluster::firewall;
use machine_cluster::keys::renew;
use machine_control::address;
use machine_control::confirm::ask;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::renew_client;
use machine_control::machine::{Machine, all_known, locked, paused};
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_types::State;

use crate::commands::show::Many;

/// Flags of `regenerate-certs`.
#[derive(Debug, Args)]
pub(crate) struct Regenerate {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Do not prompt for confirmation
    #[arg(long, short, alias = "force", short_alias = 'f')]
    yes: bool,
    /// Also create a new client certificate
    #[arg(long)]
    client_certs: bool,
}

pub(crate) fn regenerate(context: &Context, args: &Regenerate) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    if !args.yes && !ask("Regenerate TLS machine certs?  Warning: this is irreversible.")? {
        return Ok(ExitCode::SUCCESS);
    }
    for name in &names {
        must_run(&Machine::load(context, name)?)?;
    }
    if args.client_certs {
        renew_client(context)?;
    }
    each(&names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        must_run(&machine)?;
        renew(context, &mut machine, true)?;
        Printer::new(name).step("has a new certificate");
        Ok(())
    })
}

pub(crate) fn provision(context: &Context, args: &Many) -> Result<ExitCode, Failure> {
    each(&all_known(context, &args.names)?, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        must_run(&machine)?;
        let has_moved = address::has_moved(&machine);
        renew(context, &mut machine, has_moved)?;
        firewall::update_around(context, &machine);
        Printer::new(name).step(if machine.origin().is_some() {
            "has a new cluster certificate; its engine keeps the settings of the workstation that created it"
        } else {
            "is provisioned"
        });
        Ok(())
    })
}

fn must_run(machine: &Machine) -> Result<(), Failure> {
    if !machine.can_be_provisioned() {
        return Err(Failure::compat("hosts without a driver cannot be provisioned"));
    }
    match machine.state(Duration::from_secs(10))? {
        State::Running => return Ok(()),
        State::Paused => return Err(paused(&machine.record.name)),
        _ => {}
    }
    Err(Failure::compat("Host is not running")
        .hint(format!("start it with `rmachine start {}`", machine.record.name)))
}

//! `rmachine set`: changes the settings of an existing machine. Each group of settings has a submodule with its flags
//! and implementation.

pub(super) mod engine;
mod engine_files;
mod resources;

use std::process::ExitCode;

use clap::Args;
use machine_cluster::turn;
use machine_control::context::Context;
use machine_control::emulation::Change;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT, locked, name_or_default};
use machine_types::MachineName;
use machine_workstation::settings::Sharing;
use machine_workstation::{autostart, ports, sleep};

use crate::commands::force::Force;
use crate::commands::power::restart_all;

/// Flags of `set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Name of the machine [default: default]
    name: Option<String>,
    #[command(flatten)]
    resources: resources::ResourceFlags,
    /// Whether a local machine gets this workstation's proxy settings, CAs and
    /// registry certificates when it starts
    #[arg(long, value_name = "on|off", hide_possible_values = true)]
    workstation_settings: Option<Sharing>,
    /// Start a local machine and its cluster when you log in
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = crate::cli::go_bool)]
    autostart: Option<bool>,
    /// Let containers use your ssh agent, at /run/host-services/ssh-auth.sock
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = crate::cli::go_bool)]
    ssh_agent: Option<bool>,
    /// Let other computers reach published container ports, as a local Docker does
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = crate::cli::go_bool)]
    lan_ports: Option<bool>,
    /// Run and build images of the other architecture too, with QEMU's
    /// user-mode emulators
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = crate::cli::go_bool)]
    emulate: Option<bool>,
    /// How long a local machine must be unused before it sleeps, or `never`
    #[arg(long, value_name = "DURATION")]
    sleep_after: Option<sleep_core::Delay>,
    /// Restart the machine now to apply the new settings
    #[arg(long)]
    restart: bool,
    #[command(flatten)]
    force: Force,
    #[command(flatten)]
    engine: engine::EngineFlags,
}

impl Set {
    /// Returns whether no change is requested.
    fn is_query(&self) -> bool {
        let changes = [
            !self.resources.is_empty(),
            !self.engine.is_empty(),
            self.workstation_settings.is_some(),
            self.autostart.is_some(),
            self.ssh_agent.is_some(),
            self.lan_ports.is_some(),
            self.emulate.is_some(),
            self.sleep_after.is_some(),
            self.restart,
        ];
        !changes.contains(&true)
    }
}

pub(crate) fn run(context: &Context, args: &Set) -> Result<ExitCode, Failure> {
    let name = name_or_default(context, args.name.as_ref())?;
    if args.is_query() {
        print(&Machine::load(context, &name)?)?;
        if autostart::is_enabled(context, &name) {
            say!("autostart: on");
        }
        return Ok(ExitCode::SUCCESS);
    }
    // The cluster has the engine's options, which another administrator may have changed.
    let names = if args.engine.is_empty() { &[] } else { std::slice::from_ref(&name) };
    let turns = turn::take_around(context, names, "set")?;
    let (mut machine, lock) = locked(context, &name)?;
    let waits_for_restart = change(context, &mut machine, args)?;
    drop(lock);
    drop(turns);
    if args.restart {
        return restart_all(
            context,
            &[name],
            args.force.answer().into(),
            !args.force.is_forced(),
            READY_LIMIT,
        );
    }
    if waits_for_restart && machine.state(engine::STATE_LIMIT)? != machine_types::State::Stopped {
        eprintln!("hint: it runs on as it is until `rmachine restart {name}`");
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails if the machine cannot get the requested memory, CPUs or disk. It changes nothing.
pub(super) fn check_resources(context: &Context, machine: &Machine, args: &Set) -> Result<(), Failure> {
    args.resources.check(context, machine)
}

/// Stores the changes, for a caller that then restarts the machine.
pub(super) fn for_restart(context: &Context, name: &MachineName, args: &Set) -> Result<(), Failure> {
    let (mut machine, _lock) = locked(context, name)?;
    change(context, &mut machine, args).map(drop)
}

/// Checks every group of settings, and only then applies the changes. Returns whether any change takes effect only at
/// the next start.
fn change(context: &Context, machine: &mut Machine, args: &Set) -> Result<bool, Failure> {
    args.resources.check(context, machine)?;
    args.workstation_settings.map_or(Ok(()), |sharing| sharing.check(machine.kind))?;
    args.autostart.map_or(Ok(()), |enabled| autostart::check(context, machine, enabled))?;
    if args.ssh_agent == Some(true) {
        ports::agent::check(machine.kind)?;
    }
    if args.lan_ports.is_some() {
        ports::lan::check(machine)?;
    }
    args.sleep_after.map_or(Ok(()), |delay| sleep::check(context, machine, delay))?;
    let engine = args.engine.check(context, machine, args.force.answer())?;
    let emulation =
        args.emulate.map(|is_wanted| Change::for_running(context, machine, is_wanted)).transpose()?;

    // Apply the engine settings first, because they may fail despite the checks above. They are then rolled back.
    engine.map_or(Ok(()), |plan| plan.apply(context, machine))?;
    if let Some(change) = emulation {
        eprintln!("{} {}", machine.record.name, change.apply(machine)?);
    }
    args.ssh_agent.map_or(Ok(()), |is_wanted| ports::agent::set(context, machine, is_wanted))?;
    args.lan_ports.map_or(Ok(()), |is_wanted| ports::lan::set(context, machine, is_wanted))?;
    let mut waits_for_restart = args.resources.apply(context, machine)?;
    if let Some(delay) = args.sleep_after {
        waits_for_restart |= sleep::set(machine, delay)?;
    }
    if let Some(sharing) = args.workstation_settings {
        waits_for_restart |= sharing != Sharing::of(&machine.place.dir);
        sharing.save(&machine.place.dir)?;
        let verb = if sharing == Sharing::On { "starts with" } else { "starts without" };
        eprintln!("{} {verb} this workstation's proxy settings and certificates", machine.record.name);
    }
    args.autostart.map_or(Ok(()), |enabled| autostart::set(context, machine, enabled))?;
    Ok(waits_for_restart)
}

fn print(machine: &Machine) -> Result<(), Failure> {
    let engine = engine::describe(&machine.record.host_options.engine_options);
    match machine.driver.resources() {
        Ok((now, next)) => resources::print(&now, &next),
        Err(error) if engine.is_empty() => return Err(error.into()),
        Err(_) => {}
    }
    for line in engine {
        say!("{line}");
    }
    if let Some(socket) = ports::agent::recorded(&machine.place.dir) {
        say!("ssh-agent: {}", socket.display());
    }
    if ports::lan::is_on(&machine.place.dir) {
        say!("lan-ports: on");
    }
    if let Some(delay) = sleep::recorded(&machine.place.dir) {
        say!("sleep-after: {delay}");
    }
    if Sharing::of(&machine.place.dir) == Sharing::Off {
        say!("workstation-settings: off");
    }
    Ok(())
}

//! Turning machines on and off: start, stop, restart, kill.

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use machine_core::driver::{Event, Observer};
use machine_types::{MachineName, State};

use crate::cluster::quorum::{confirm_stop, in_turns};
use crate::commands::confirm::{Answer, Force};
use crate::commands::{certs, each};
use crate::context::Context;
use crate::directories;
use crate::engine;
use crate::failure::Failure;
use crate::keys::renew_client_copy;
use crate::machine::{Machine, READY_LIMIT, all_known};
use crate::progress::{Printer, Silent};
use crate::{moved, ports, switch};

const STATE_LIMIT: Duration = Duration::from_secs(10);
/// A machine that does not answer is what kill is for.
const KILL_LIMIT: Duration = Duration::from_secs(1);
/// From ready to an answer over TLS.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Flags of `start`.
#[derive(Debug, Args)]
pub(crate) struct Power {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Seconds that a machine may take until it is ready
    #[arg(long, default_value_t = READY_LIMIT.as_secs(), value_name = "SECONDS")]
    timeout: u64,
}

/// Flags of `restart`.
#[derive(Debug, Args)]
pub(crate) struct Restart {
    #[command(flatten)]
    power: Power,
    #[command(flatten)]
    force: Force,
}

/// Flags of `stop` and `kill`.
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// Names of machines [default: default]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    force: Force,
}

pub(crate) fn start(context: &Context, args: &Power) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    start_all(context, &names, Duration::from_secs(args.timeout))
}

/// Starts these machines, all at once.
pub(crate) fn start_all(
    context: &Context,
    names: &[MachineName],
    limit: Duration,
) -> Result<ExitCode, Failure> {
    // Before the first of them brings a new switch.
    let cut_off: Vec<&MachineName> = names.iter().filter(|name| is_cut_off(context, name)).collect();
    each(names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        let printer = Printer::new(name);
        let url = machine.driver.engine_url();
        if machine.state(STATE_LIMIT)? == State::Running {
            // A machine at a provider runs on while the workstation restarts.
            crate::socket::warn(crate::socket::ensure(context, &machine));
            if moved::has_moved(&machine) {
                moved::certify(context, &mut machine)?;
                note_new_url(&machine, url.as_deref());
                return Ok(());
            }
            if !cut_off.contains(&name) {
                return Err(already(name, "running"));
            }
            printer.step("stopping: the switch of its cluster is gone, and it must be reconnected");
            machine.drive(context, &printer, limit, |driver, session| driver.stop(session))?;
        }
        if let Some(problem) = crate::diagnosis::lost_disk(&machine) {
            return Err(Failure::new(format!("machine `{name}` cannot start, {problem}")));
        }
        // After the store was restored from a copy, the machine may run on with the disk that it had before.
        if crate::drivers::kill_orphans(&machine.place.dir) > 0 {
            printer.step("ended a process of it that the store no longer knew");
        }
        printer.step("starting");
        bring_up(context, &mut machine, &printer, limit)?;
        printer.step("started");
        note_new_url(&machine, url.as_deref());
        Ok(())
    })
}

pub(crate) fn is_cut_off(context: &Context, name: &MachineName) -> bool {
    Machine::load(context, name).is_ok_and(|machine| lost_its_switch(context, &machine))
}

/// Whether a machine is to be on a cluster's switch that is not there.
pub(crate) fn lost_its_switch(context: &Context, machine: &Machine) -> bool {
    switch::is_missing_for(context, machine)
}

pub(crate) fn restart(context: &Context, args: &Restart) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.power.names)?;
    restart_all(context, &names, args.force.answer(), Duration::from_secs(args.power.timeout))
}

/// Restarts these machines, members of one cluster one after another.
pub(crate) fn restart_all(
    context: &Context,
    names: &[MachineName],
    answer: Answer,
    limit: Duration,
) -> Result<ExitCode, Failure> {
    in_turns(context, names, answer, "restart", |name| {
        let (mut machine, _lock) = locked(context, name)?;
        let printer = Printer::new(name);
        let url = machine.driver.engine_url();
        printer.step("restarting");
        tie_to_login(&machine);
        switch::ensure_for(context, &machine)?;
        if machine.state(STATE_LIMIT)? != State::Stopped {
            crate::workstation::refresh(context, &machine, &Silent)?;
            machine.drive(context, &printer, limit, |driver, session| driver.restart(session))?;
        }
        bring_up(context, &mut machine, &printer, limit)?;
        printer.step("restarted");
        note_new_url(&machine, url.as_deref());
        Ok(())
    })
}

pub(crate) fn stop(context: &Context, args: &Stop) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    confirm_stop(context, &names, args.force.answer(), "stop")?;
    stop_all(context, &names)
}

/// Stops these machines in an orderly way, all at once.
pub(crate) fn stop_all(context: &Context, names: &[MachineName]) -> Result<ExitCode, Failure> {
    each(names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        if machine.state(STATE_LIMIT)? == State::Stopped {
            return Err(already(name, "stopped"));
        }
        let printer = Printer::new(name);
        printer.step("stopping");
        machine.drive(context, &printer, READY_LIMIT, |driver, session| driver.stop(session))?;
        printer.step("stopped");
        Ok(())
    })
}

pub(crate) fn kill(context: &Context, args: &Stop) -> Result<ExitCode, Failure> {
    let names = all_known(context, &args.names)?;
    confirm_stop(context, &names, args.force.answer(), "kill")?;
    each(&names, |name| {
        let (mut machine, _lock) = locked(context, name)?;
        if machine.state(KILL_LIMIT)? == State::Stopped {
            return Err(already(name, "stopped"));
        }
        let printer = Printer::new(name);
        machine.drive(context, &Silent, READY_LIMIT, |driver, session| driver.kill(session))?;
        printer.step("killed");
        Ok(())
    })
}

/// Starts a machine and comes back when its engine answered over TLS.
pub(crate) fn bring_up(
    context: &Context,
    machine: &mut Machine,
    observer: &dyn Observer,
    limit: Duration,
) -> Result<(), Failure> {
    tie_to_login(machine);
    switch::ensure_for(context, machine)?;
    crate::workstation::refresh(context, machine, observer)?;
    ports::adopt_hypervisors();
    machine.drive(context, observer, limit, |driver, session| driver.start(session))?;
    directories::ensure_all(context, machine, observer)?;
    machine.drive(context, observer, limit, |driver, session| driver.wait_ready(session))?;
    directories::report_missing(machine, observer);
    renew_client_copy(context, &machine.place.dir);
    if certs::lacks_names(machine) {
        // Its address was not known when its first certificate was made.
        printer_step(observer, "giving it a certificate for its address");
        certs::renew(context, machine, true)?;
        if machine.record.is_complete() {
            crate::firewall::update_around(context, machine);
        }
    }
    // First, because no client accepts an engine whose certificate has expired.
    if certs::is_due(machine) {
        printer_step(observer, "renewing its certificate");
        certs::renew(context, machine, false)?;
    }
    answers(context, machine)?;
    crate::socket::warn(crate::socket::restart(context, machine));
    if let Err(failure) = ports::launch(context, machine) {
        observer.notice(Event::Warning(failure.message));
    }
    if let Some(cluster) = crate::kubernetes::cluster_of(machine)
        && let Err(failure) = crate::kubernetes::forwarder::ensure(context, cluster)
    {
        observer.notice(Event::Warning(failure.message));
    }
    Ok(())
}

fn tie_to_login(machine: &Machine) {
    if machine.kind.hypervisor().is_some() {
        crate::autostart::session::enter();
    }
}

/// Waits until the engine answers over TLS. A machine that is ready has it listen at once or soon.
pub(crate) fn answers(context: &Context, machine: &Machine) -> Result<(), Failure> {
    let (false, Some(url)) = (machine.driver.has_own_engine(), machine.driver.engine_url()) else {
        return Ok(());
    };
    let start = Instant::now();
    loop {
        let left = ANSWER_LIMIT.saturating_sub(start.elapsed());
        match engine::get(&url, &machine.place.dir, "/_ping", left.max(Duration::from_secs(1))) {
            Ok(_) => return Ok(()),
            Err(failure) if start.elapsed() >= ANSWER_LIMIT => return Err(failure),
            Err(_) => context.cancel().check()?,
        }
        thread::sleep(Duration::from_millis(50));
    }
}

/// Warns a user whose shell still points to where the engine was.
fn note_new_url(machine: &Machine, old: Option<&str>) {
    let new = machine.driver.engine_url();
    if let (Some(old), Some(new)) = (old, new)
        && old != new
    {
        let name = &machine.record.name;
        eprintln!("hint: its engine moved to {new}: run `eval $(rmachine env {name})` again");
    }
}

fn printer_step(observer: &dyn Observer, text: &str) {
    observer.notice(Event::Step(text.to_owned()));
}

pub(crate) fn locked(
    context: &Context,
    name: &MachineName,
) -> Result<(Machine, machine_store::Lock), Failure> {
    // An unknown name is reported before anything is waited for or made.
    context.store.load(name)?;
    let lock = context.lock(name)?;
    Ok((Machine::load(context, name)?, lock))
}

pub(crate) fn already(name: &MachineName, state: &str) -> Failure {
    Failure::compat(format!("Machine \"{name}\" is already {state}."))
}

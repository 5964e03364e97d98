//! Starts the machine on the first request after a login. Later requests do not start it, because editors poll the
//! socket and would undo `rmachine stop`.

use std::time::{Duration, Instant};
use std::{io, thread};

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::{MachineName, State};

use super::Usage;
use crate::autostart::{LOGIN_LIMIT, local_machines, start_command};

/// The environment variable that tells `rmachine start` not to replace the socket server. The server sets it when
/// starting the machine, because the server's clients are waiting for that start to finish.
pub(super) const VARIABLE: &str = "RMACHINE_STARTED_BY_SOCKET";
const STATE_LIMIT: Duration = Duration::from_secs(10);

/// Starts a local machine that is stopped, with the other members of its cluster.
pub(super) fn start(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let is_stopped =
        |machine: &Machine| machine.state(STATE_LIMIT).is_ok_and(|state| state == State::Stopped);
    // Autostart may already be starting the machine.
    wait_for_other_commands(context, name);
    let machine = Machine::load(context, name)?;
    if machine.kind.hypervisor().is_none() || !is_stopped(&machine) {
        return Ok(());
    }
    let cluster = &machine.record.host_options.cluster;
    let is_member = |other: &Machine| cluster.is_some() && other.record.host_options.cluster == *cluster;
    let mut wanted = local_machines(context);
    wanted.retain(|other| other.record.name == *name || (is_member(other) && is_stopped(other)));

    let failed = |error: io::Error| Failure::because("could not run `rmachine start`", &error);
    let mut command = start_command(context, wanted.iter().map(|it| &it.record.name)).map_err(failed)?;
    command.envs(Usage::read(&machine.place.dir).unwrap_or_default().variables).env(VARIABLE, "1");
    let output = command.output().map_err(failed)?;
    wait_for_other_commands(context, name);
    if output.status.success() || machine.state(STATE_LIMIT)? == State::Running {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&output.stderr);
    Err(Failure::new(format!("`rmachine start {name}` failed:\n{}", printed.trim_end())))
}

fn wait_for_other_commands(context: &Context, name: &MachineName) {
    let start = Instant::now();
    while context.store.is_locked(name) && start.elapsed() < LOGIN_LIMIT {
        thread::sleep(Duration::from_millis(100));
    }
}

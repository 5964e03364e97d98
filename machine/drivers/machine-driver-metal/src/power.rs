//! Switches a computer on and off: by its management controller if it has one, and else by Wake-on-LAN and ssh.

use std::io;
use std::net::TcpStream;
use std::time::Duration;

use machine_core::driver::{Cancel, DriverError, ErrorKind, Event, MachineDir, Session};
use machine_core::files::KNOWN_HOSTS;
use machine_provision::Shell;
use machine_ssh::HostKey;
use machine_types::State;

use crate::record::{Computer, stored_password};
use crate::wait::Deadline;
use crate::{SSH_PORT, USER, wake};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a shutdown. It is long because units and containers stop one after another, each with its own
/// timeout.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of addresses that are tried when several hosts on the network claim to be this computer.
pub(crate) const MAX_CANDIDATES: usize = 4;
const POWER_OFF_AT_ONCE: &str = "echo o > /proc/sysrq-trigger";
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

/// Infers the computer's state from its ssh port. A computer that refuses the connection is on.
fn probe(computer: &Computer, limit: Duration) -> State {
    let Some(address) = computer.address else { return State::Stopped };
    match TcpStream::connect_timeout(&(address, SSH_PORT).into(), limit) {
        Ok(_) => State::Running,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => State::Starting,
        Err(_) => State::Stopped,
    }
}

pub(crate) fn answers(computer: &Computer) -> bool {
    probe(computer, CONNECT_TIMEOUT) == State::Running
}

/// Returns the computer's state. Only a controller can distinguish an unresponsive computer from one that is off.
pub(crate) fn state(
    computer: &Computer,
    machine: &MachineDir,
    limit: Duration,
) -> Result<State, DriverError> {
    let state = probe(computer, CONNECT_TIMEOUT.min(limit / 2));
    if state != State::Stopped {
        return Ok(state);
    }
    let cancel = Cancel::default();
    let controller = computer.controller_with(stored_password(machine)?.as_deref(), &cancel, limit / 3);
    Ok(match controller.and_then(|controller| controller.map_or(Ok(false), |it| it.is_on())) {
        Ok(true) => State::Starting,
        Ok(false) => State::Stopped,
        Err(error) => {
            tracing::debug!(%error, machine = %machine.name, "power state unknown");
            State::Timeout
        }
    })
}

pub(crate) fn start(computer: &Computer, session: &Session<'_>) -> Result<(), DriverError> {
    computer.ssh_address(session.place)?;
    if answers(computer) {
        return Ok(());
    }
    computer.controller(session)?.map_or_else(|| wake(computer), |controller| controller.power_on())
}

/// Tries to power the computer on. A failure is not fatal: the caller waits, and the user can press the power button.
pub(crate) fn try_start(computer: &Computer, session: &Session<'_>) {
    if let Err(error) = start(computer, session) {
        session.observer.notice(Event::Warning(error.message));
    }
}

fn wake(computer: &Computer) -> Result<(), DriverError> {
    let Some(address) = computer.address else { return Ok(()) };
    computer.macs().try_for_each(|mac| wake::send(mac, address))
}

/// Waits until `check` passes on the computer.
pub(crate) fn wait_until(
    computer: &mut Computer,
    session: &Session<'_>,
    check: impl Fn(&Shell) -> Result<(), DriverError>,
) -> Result<(), DriverError> {
    let deadline = computer.boot_deadline(session);
    let hint = match computer.controller {
        Some(_) => "look at its console",
        None => "if it is off, press its power button, and turn on Wake-on-LAN in its firmware",
    };
    let has_answered = deadline.until(|| {
        if answers(computer) || follow(computer, session.place) {
            return Ok(true);
        }
        // Repeat the Wake-on-LAN packet, because a computer that was still shutting down missed the earlier packets.
        // Errors are ignored, because `start` reports them.
        if computer.controller.is_none() {
            let _ = wake(computer);
        }
        Ok(false)
    })?;
    if !has_answered {
        let address = computer.ssh_address(session.place)?.ip();
        let message =
            format!("`{}` did not answer at {address} within {} s", session.place.name, deadline.seconds());
        return Err(DriverError::new(ErrorKind::TimedOut, message).hint(hint));
    }
    let deadline = Deadline::after(session.ready_limit, session.cancel);
    loop {
        let login = computer.login(session.place);
        if login.is_err() {
            follow(computer, session.place);
        }
        match login.and_then(|shell| check(&shell)) {
            Err(_) if !deadline.has_passed() => deadline.pause()?,
            result => return result,
        }
    }
}

/// Searches the network for a cluster member whose address has changed. The new address is recorded only if the host at
/// that address has the pinned ssh key. Returns whether a new address was recorded.
fn follow(computer: &mut Computer, machine: &MachineDir) -> bool {
    let id = machine.id.simple().to_string();
    let hints = swarm_node::search::members(None).unwrap_or_default();
    let addresses: Vec<_> = hints.iter().filter(|hint| hint.machine == id).map(|hint| hint.address).collect();
    let known_hosts = std::fs::read_to_string(machine.dir.join(KNOWN_HOSTS)).unwrap_or_default();
    if HostKey::from_known_hosts(&known_hosts).is_err()
        || computer.address.is_some_and(|old| addresses.contains(&old))
    {
        return false;
    }
    let mut candidates = addresses.into_iter().take(MAX_CANDIDATES);
    let found = candidates.find(|address| Shell::connect(machine, (*address, SSH_PORT).into(), USER).is_ok());
    computer.address = found.or(computer.address);
    found.is_some()
}

/// Starts a shutdown command in the background, after a short delay. The delay lets the ssh call return first, so that
/// a successful shutdown does not look like a lost connection.
pub(crate) fn shut_down(shell: &Shell, command: &'static str) -> Result<(), DriverError> {
    shell.root(&format!("setsid -f sh -c 'sleep 1; {command}' </dev/null >/dev/null 2>&1")).map(drop)
}

pub(crate) fn stop(computer: &Computer, session: &Session<'_>) -> Result<(), DriverError> {
    let Some(controller) = computer.controller(session)? else {
        return stop_by_ssh(computer, session, "systemctl poweroff");
    };
    if !controller.is_on()? {
        return Ok(());
    }
    controller.press_power_button()?;
    if Deadline::after(SHUTDOWN_TIMEOUT, session.cancel).until(|| Ok(!controller.is_on()?))? {
        return Ok(());
    }
    session.observer.notice(Event::Warning("it did not shut down; cutting its power".to_owned()));
    controller.power_off()
}

pub(crate) fn kill(computer: &Computer, session: &Session<'_>) -> Result<(), DriverError> {
    match computer.controller(session)? {
        Some(controller) => controller.power_off(),
        None => stop_by_ssh(computer, session, POWER_OFF_AT_ONCE),
    }
}

fn stop_by_ssh(computer: &Computer, session: &Session<'_>, command: &'static str) -> Result<(), DriverError> {
    let hint = "it has no management controller: hold its power button";
    let is_off = || probe(computer, CONNECT_TIMEOUT) == State::Stopped;
    if is_off() {
        return Ok(());
    }
    shut_down(&computer.login_as_owner(session.place)?, command)?;
    let deadline = Deadline::after(SHUTDOWN_TIMEOUT, session.cancel);
    if deadline.until(|| Ok(is_off()))? {
        return Ok(());
    }
    let message = format!("`{}` still answers after {} s", session.place.name, deadline.seconds());
    Err(DriverError::new(ErrorKind::TimedOut, message).hint(hint))
}

/// Restarts the computer. A running system reboots itself, which needs neither a controller nor Wake-on-LAN.
pub(crate) fn restart(computer: &mut Computer, session: &Session<'_>) -> Result<(), DriverError> {
    if !answers(computer) {
        stop(computer, session)?;
        return start(computer, session);
    }
    let shell = computer.login_as_owner(session.place)?;
    let before = shell.run(BOOT_ID)?;
    shut_down(&shell, "systemctl reboot")?;
    drop(shell);
    let deadline = computer.boot_deadline(session);
    let is_back = || {
        follow(computer, session.place);
        let boot = || computer.login(session.place).and_then(|shell| shell.run(BOOT_ID));
        Ok(answers(computer) && boot().is_ok_and(|now| now != before))
    };
    if deadline.until(is_back)? {
        return Ok(());
    }
    let message = format!("`{}` did not come back within {} s", session.place.name, deadline.seconds());
    Err(DriverError::new(ErrorKind::TimedOut, message).hint("look at its console"))
}

//! The background process that reacts to workstation events on behalf of a local machine. It exits when the machine
//! stops.
//!
//! At logout and shutdown every process gets SIGTERM, which QEMU treats as a power cut. So QEMU, the file server and
//! the watcher start with that signal blocked. The watcher sees the pending signal and shuts the machine down cleanly,
//! while the init system waits as it would for any other process. This approach needs no systemd unit, and works for a
//! plain `kill` too.
//!
//! The watcher also resumes a machine once a full disk has room again, passes network changes on to the machine, and
//! has the machine's other background processes replaced if they die.

use std::os::fd::{AsFd as _, OwnedFd};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use machine_control::background::{self, SIGNALS, hypervisor_pid};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT};
use machine_control::progress::Silent;
use machine_control::ssh::output_as_root;
use machine_core::driver::{Cancel, Driver, DriverError, Session};
use machine_core::files;
use machine_types::MachineName;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use workstation_os::Notifications;

use crate::revival;
use crate::settings::network::Follower;

const TICK_MILLISECONDS: u16 = 500;
/// The polling interval while nothing happens. Polling is needed because the watcher is not notified when only QEMU
/// gets a signal, when disk space is freed, or when the name servers change.
const IDLE_MILLISECONDS: u16 = 5000;
/// How long the watcher polls at a faster rate after an event, to catch the changes that follow it. QEMU gets its
/// signal after the watcher does, and name servers change after routes.
const ALERT: Duration = Duration::from_secs(5);
/// The interval at which the watcher asks QEMU whether the machine has halted for lack of disk space, even if there is
/// no sign of a full disk.
const QUERY_INTERVAL: Duration = Duration::from_secs(60);
const SYNC_LIMIT: Duration = Duration::from_secs(3);
/// The number of free bytes at which a halted machine is resumed.
const ROOM: u64 = 32 << 20;

/// Watches a machine until its QEMU ends.
pub fn run(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    // The terminal's Ctrl-C is not meant for us. This fails only if a user started us by hand.
    let _ = nix::unistd::setsid();
    let load = || {
        let mut machine = Machine::load(context, name)?;
        machine.driver.set_file_server(background::server_command(&machine.place));
        // Use a relative path, because the machine may be renamed and the store may move.
        machine.place.dir = ".".into();
        Ok::<_, Failure>(machine)
    };
    let mut machine = load()?;
    let for_chores = load()?;
    let Some(pid) = hypervisor_pid(&machine) else { return Ok(ExitCode::SUCCESS) };
    let exit =
        workstation_os::watch_exit(pid).map_err(|error| Failure::because("could not watch QEMU", &error))?;
    let Some(exit) = exit else { return Ok(ExitCode::SUCCESS) };
    // A chore that waits for the machine must not delay its shutdown. The thread ends with the process.
    let (round, rounds) = sync_channel(1);
    thread::spawn(move || do_chores(for_chores, &rounds));
    let (check, checks) = sync_channel(1);
    // The path is read now, because it is lost once an upgrade has replaced the program.
    if let Ok(program) = std::env::current_exe() {
        thread::spawn(move || revival::keep_alive(&program, &checks));
    }
    // If one of these sources is unavailable, its events are just noticed later.
    let events: Vec<_> =
        [Notifications::of_signals(&SIGNALS), Notifications::of_routes()].into_iter().flatten().collect();
    let mut last_event = Instant::now();
    loop {
        let sources = [exit.as_fd()].into_iter().chain(events.iter().map(Notifications::as_fd));
        let mut sources: Vec<_> = sources.map(|source| PollFd::new(source, PollFlags::POLLIN)).collect();
        let pause = if last_event.elapsed() < ALERT { TICK_MILLISECONDS } else { IDLE_MILLISECONDS };
        // An interrupted `poll` just causes an extra round.
        let _ = poll(&mut sources, pause);
        if sources[0].any() == Some(true) {
            return Ok(ExitCode::SUCCESS);
        }
        if events.iter().any(Notifications::clear) {
            last_event = Instant::now();
        }
        if workstation_os::has_pending_signal(pid, &SIGNALS) {
            shut_down(&mut machine, pid, &exit);
        } else {
            // If a round of chores is already queued, there is no need for another.
            let _ = round.try_send(());
            let _ = check.try_send(());
        }
    }
}

fn shut_down(machine: &mut Machine, pid: i32, exit: &OwnedFd) {
    // Sync now, in case the workstation does not wait for slow containers to stop. A shutdown that completes also
    // syncs.
    let _ = output_as_root(machine, "sync", SYNC_LIMIT);
    let start = Instant::now();
    loop {
        // This fails while a command has QEMU's control socket.
        let stopped = drive(machine, |driver, session| driver.stop(session));
        if ends_within_a_tick(exit) {
            return;
        }
        if stopped.is_ok() || start.elapsed() > READY_LIMIT {
            // QEMU hangs, or its directory is gone. The kill fails harmlessly if QEMU has just exited.
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            return;
        }
    }
}

fn do_chores(mut machine: Machine, rounds: &Receiver<()>) {
    let mut network = Follower::new(&machine);
    let mut queried = Instant::now();
    let mut is_halted = false;
    for () in rounds {
        let is_suspect = is_halted || !has_room() || has_written_within(queried.elapsed() + ALERT);
        if is_suspect || queried.elapsed() >= QUERY_INTERVAL {
            queried = Instant::now();
            is_halted = machine.waits_for_space();
        }
        if !is_halted {
            network.update(&machine);
        } else if has_room() {
            // If this fails, the next round tries again.
            let _ = drive(&mut machine, |driver, session| driver.resume(session));
        }
    }
}

fn has_written_within(period: Duration) -> bool {
    let written = fs::metadata(files::DISK).and_then(|disk| disk.modified());
    written.is_ok_and(|time| time.elapsed().unwrap_or_default() <= period)
}

fn has_room() -> bool {
    let stat = nix::sys::statvfs::statvfs(files::DISK);
    stat.is_ok_and(|stat| stat.blocks_available().saturating_mul(stat.fragment_size()) >= ROOM)
}

/// Calls the driver. Unlike [`Machine::drive`], it never writes the machine's record, because the watcher's copy of the
/// record may be outdated.
fn drive(
    machine: &mut Machine,
    call: impl FnOnce(&mut dyn Driver, &Session<'_>) -> Result<(), DriverError>,
) -> Result<(), DriverError> {
    let cancel = &Cancel::default();
    let session = Session { place: &machine.place, observer: &Silent, cancel, ready_limit: READY_LIMIT };
    call(machine.driver.as_mut(), &session)
}

fn ends_within_a_tick(exit: &OwnedFd) -> bool {
    poll(&mut [PollFd::new(exit.as_fd(), PollFlags::POLLIN)], TICK_MILLISECONDS) == Ok(1)
}

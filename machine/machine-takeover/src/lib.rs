//! Replaces the Linux of a server with our image, over ssh and by kexec.
//!
//! The old system starts our installer in memory, with a watchdog that resets the server unless this workstation logs
//! in. The installer writes the disk only after that login, and after a rehearsal of the config. The result is a
//! computer that runs our image, with the same address, ssh port and user, so every driver can adopt it like any other
//! computer.
//!
//! The ssh host key shows which system is running. The next step is derived from that key and from a record in the
//! machine's directory, so the command can safely be killed at any point.

mod config;
mod install;
mod jump;
mod plan;
mod record;
mod rehearse;
mod watch;

use std::net::SocketAddr;

use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use machine_core::driver::{DriverError, Event, MachineDir, Session};
use machine_provision::{Shell, first_config, runs_our_image};
use machine_store::Image;
pub use plan::drivers_of;
use record::Record;
use takeover_core::{Facts, Obstacle, SURVEY, Stage};
use watch::Running;

/// The decisions that a takeover leaves to the command that creates the machine.
pub trait Request {
    /// Logs in to the old system for the first time.
    fn log_in(&self, session: &Session<'_>) -> Result<Shell, DriverError>;

    /// The address of the server's sshd, and the user there.
    fn endpoint(&self) -> (SocketAddr, &str);

    /// The architecture that the user requires.
    fn arch(&self) -> Option<Arch>;

    /// The disk that the user has named.
    fn disk(&self) -> Option<&str>;

    /// The image that the user has named.
    fn named_image(&self) -> Option<&str>;

    /// Returns the image that the user has named, or else the flavor's default image.
    fn image(&self, flavor: Flavor, arch: Arch) -> Result<Image, DriverError>;

    /// Receives the old system's uptime, which shows whether the server existed before this machine was created. It is
    /// called before any of the takeover's checks can fail.
    fn note_uptime(&self, uptime: std::time::Duration) -> Result<(), DriverError>;

    /// Fails unless the user confirms the data loss that `loss` describes, at a prompt or with a flag. No confirmation
    /// is needed if the server is too new to hold any data.
    fn confirm(&self, loss: &str) -> Result<(), DriverError>;
}

/// Takes the server over, and returns once it runs our image from its disk. Returns `false` if the server ran our image
/// already and was left alone.
pub fn run(request: &dyn Request, session: &Session<'_>) -> Result<bool, DriverError> {
    let earlier = Record::load(session.place)?;
    if let Some(record) = &earlier
        && record.stage >= Stage::Writing
        && record.config_digest != first_config::digest(&record.kept.for_disk(session.place)?)
    {
        warn(
            session,
            "a disk that the interrupted create has finished keeps the `--ignition` of that command",
        );
    }
    if runs_our_image(session.place) {
        return Ok(earlier.is_some());
    }
    let (mut record, mut running) = match resume(earlier, request, session)? {
        Some(resumed) => resumed,
        None => {
            let Some(plan) = plan::make(request, session)? else { return Ok(false) };
            let record = jump::jump(plan, request, session)?;
            let running = watch::wait(&record, request, session)?;
            (record, running)
        }
    };
    if let Running::Installer(shell) = &running {
        install::install(shell, &mut record, session)?;
        step(session, "waiting for it to boot from its disk");
        running = watch::wait(&record, request, session)?;
    }
    match running {
        Running::Installed => record.finish(session.place).map(|()| true),
        Running::Old => Err(returned(&record, session.place)),
        Running::Installer(shell) => Err(install::failure(&shell, &mut record, session)),
        Running::NeverJumped(log) => {
            Record::remove(session.place)?;
            Err(DriverError::failed("the old system did not start our kernel")
                .evidence(log)
                .hint("restart the server, and try again"))
        }
    }
}

/// Returns whether the takeover has stored its record, which it does just before the kexec. From then on the old system
/// may be gone, so that only the files in the machine's directory give access to the server.
#[must_use]
pub fn has_begun(machine: &MachineDir) -> bool {
    Record::path(machine).exists()
}

/// Describes the state in which a failed command leaves the server.
pub fn closing_note(machine: &MachineDir) -> Result<String, DriverError> {
    Ok(Record::load(machine)?
        .map_or_else(|| Stage::Untouched.note(0), |record| record.stage.note(record.deadline)))
}

/// Finds out which system the server runs after an interrupted takeover. Returns `None` if the takeover must start from
/// the beginning. That is the case if there is no record, or if the old system is running and the installer never
/// finished writing the disk.
fn resume(
    earlier: Option<Record>,
    request: &dyn Request,
    session: &Session<'_>,
) -> Result<Option<(Record, Running)>, DriverError> {
    let Some(record) = earlier else { return Ok(None) };
    step(session, "waiting for the server, to see which system it runs");
    match watch::wait(&record, request, session)? {
        Running::Old | Running::NeverJumped(_) if record.stage < Stage::Written => {
            Record::remove(session.place).map(|()| None)
        }
        _ if record.named != named(request) => {
            Err(DriverError::check("the interrupted create had another `--hostos-disk` or `--hostos-image`")
                .hint("repeat its flags; others apply only once the old system runs again"))
        }
        running => Ok(Some((record, running))),
    }
}

fn named(request: &dyn Request) -> [Option<String>; 2] {
    [request.disk(), request.named_image()].map(|name| name.map(str::to_owned))
}

fn returned(record: &Record, machine: &MachineDir) -> DriverError {
    if record.stage >= Stage::Writing {
        return DriverError::failed("the server has booted its old system, perhaps from another disk").hint(
            format!("if it has several disks, put {} first in its boot order, and restart it", record.disk),
        );
    }
    let error = DriverError::failed("our system did not answer, and the server runs its old one again").hint(
        "watch its console during another attempt: DHCP may give our system another address, or a slow server may \
         need a longer `--timeout`",
    );
    Record::remove(machine).err().unwrap_or(error)
}

fn survey(shell: &Shell) -> Result<Facts, DriverError> {
    // The braces make the shell read the whole script before any of its commands can consume standard input.
    let output = shell.root_with("sh", format!("{{\n{SURVEY}\n}}\n").as_bytes())?;
    Facts::parse(&output).map_err(refused)
}

/// Runs a command and returns its last line of output, since login scripts may print before it.
fn last_line(shell: &Shell, command: &str) -> Result<String, DriverError> {
    Ok(shell.run(command)?.lines().last().unwrap_or_default().to_owned())
}

fn refused(obstacle: Obstacle) -> DriverError {
    DriverError::check(obstacle.message).hint(obstacle.hint)
}

fn step(session: &Session<'_>, text: impl Into<String>) {
    session.observer.notice(Event::Step(text.into()));
}

fn warn(session: &Session<'_>, text: impl Into<String>) {
    session.observer.notice(Event::Warning(text.into()));
}

//! Makes the installer write the disk.

use std::time::{Duration, Instant};

use install_api::takeover::DIRECTORY as RELEASE;
use machine_core::driver::{DriverError, ErrorKind, Session};
use machine_provision::{Shell, first_config, quote};
use takeover_core::Stage;

use crate::record::Record;
use crate::{refused, step, survey, warn};

/// Where `install.sh` runs, in the installer's memory.
pub(crate) const DIRECTORY: &str = "/run/takeover";
/// How long to wait for the disk, which may appear after the ssh server has started.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for DHCP. A second network card may get its lease only after the ssh server has started.
const LEASE_TIMEOUT: Duration = Duration::from_secs(15);
/// The time in which the user can react to a warning, before the disk is written.
const READING_TIME: Duration = Duration::from_secs(15);

/// Returns whether the installer is writing the disk or has finished writing it.
pub(crate) fn is_under_way(shell: &Shell) -> Result<bool, DriverError> {
    exists(shell, "under-way")
}

/// Makes the installer write the disk. A broken connection is not an error once the installer has received the command.
pub(crate) fn install(shell: &Shell, record: &mut Record, session: &Session<'_>) -> Result<(), DriverError> {
    // Look for the disk only once, because it cannot be recognised after an earlier attempt has begun to write it.
    if !exists(shell, "disk")? {
        // Restart the watchdog's countdown.
        shell.run("echo >/dev/watchdog0")?;
        step(session, "our system answers");
        let path = find_disk(shell, record)?;
        check_leases(shell, record, session)?;
        shell.run(&format!("mkdir -p {DIRECTORY} && ln -s {} {DIRECTORY}/disk", quote(&path)))?;
    }
    let config = record.kept.for_disk(session.place)?;
    record.config_digest = first_config::digest(&config);
    shell.write(&format!("{DIRECTORY}/config.ign"), 0o600, config.as_bytes())?;
    shell.write(&format!("{DIRECTORY}/install.sh"), 0o600, include_bytes!("install.sh"))?;
    crate::rehearse::rehearse(shell, record, session)?;
    session.cancel.check()?;
    record.save(Stage::Writing, session.place)?;
    step(session, format!("installing on {}", record.disk));
    let command = format!(
        "cd {DIRECTORY} && setsid -w sh install.sh {RELEASE} </dev/null >/dev/null 2>&1; cat result log"
    );
    match shell.run(&command) {
        Ok(output) => conclude(&output, record, session),
        Err(error) => {
            warn(session, error.message);
            Ok(())
        }
    }
}

/// Returns the error to report when the connection broke during the installation and the installer is now idle. The
/// error comes from the installer's result file. If that file is missing, the installer never received the command.
pub(crate) fn failure(shell: &Shell, record: &mut Record, session: &Session<'_>) -> DriverError {
    let read = format!("cd {DIRECTORY} && cat result log || printf 'untouched\\nthe connection broke'");
    let concluded = shell.run(&read).and_then(|output| conclude(&output, record, session));
    concluded.err().unwrap_or_else(|| DriverError::failed("the installer has not restarted"))
}

/// Records the result of `install.sh`. `output` holds that result, followed by the log.
fn conclude(output: &str, record: &mut Record, session: &Session<'_>) -> Result<(), DriverError> {
    let mut lines = output.lines();
    let result = lines.next();
    if result == Some("written") {
        lines.filter_map(|line| line.strip_prefix("warning: ")).for_each(|warning| warn(session, warning));
        return record.save(Stage::Written, session.place);
    }
    record.save(if result == Some("untouched") { Stage::Jumped } else { Stage::Damaged }, session.place)?;
    Err(DriverError::new(ErrorKind::Guest, "the installation failed")
        .evidence(lines.map(str::to_owned).collect()))
}

/// Finds the path that the disk has under our kernel. Also checks, from the names of the kernel drivers in use, that
/// our system can boot from the disk.
fn find_disk(shell: &Shell, record: &Record) -> Result<String, DriverError> {
    let start = Instant::now();
    let disk = loop {
        match record.disk.find_again(&survey(shell)?) {
            Err(_) if start.elapsed() < DISK_TIMEOUT => std::thread::sleep(Duration::from_secs(2)),
            result => break result.map_err(refused)?,
        }
    };
    let missing = disk.missing_drivers(&record.drivers);
    if missing.is_empty() {
        return Ok(disk.path());
    }
    Err(DriverError::check(format!("the image could not boot without {}", missing.join(", ")))
        .hint("use a `metal` image, or another disk"))
}

/// Checks that DHCP gives our system the same addresses as it gave the old system. If an address is missing, warns and
/// pauses so that the user can press Ctrl-C.
fn check_leases(shell: &Shell, record: &Record, session: &Session<'_>) -> Result<(), DriverError> {
    let start = Instant::now();
    let mut missing = record.kept.leases.clone();
    while !missing.is_empty() && start.elapsed() < LEASE_TIMEOUT {
        std::thread::sleep(Duration::from_secs(1));
        let present = shell.run("ip -o address")?;
        missing.retain(|address| !present.contains(&format!(" {address}/")));
    }
    if missing.is_empty() {
        return session.cancel.check();
    }
    shell.run("echo >/dev/watchdog0")?;
    let problem = format!("DHCP has not given {} to our system", missing.join(", "));
    allow_interruption(session, &problem, ", and you can then make that address static")
}

/// Warns of a `problem`, and pauses so that the user can press Ctrl-C. `remedy` continues the warning's sentence.
pub(crate) fn allow_interruption(
    session: &Session<'_>,
    problem: &str,
    remedy: &str,
) -> Result<(), DriverError> {
    let seconds = READING_TIME.as_secs();
    warn(session, format!("{problem}; Ctrl-C within {seconds} s keeps the old system{remedy}"));
    std::thread::sleep(READING_TIME);
    session.cancel.check()
}

fn exists(shell: &Shell, name: &str) -> Result<bool, DriverError> {
    Ok(shell.run(&format!("test ! -e {DIRECTORY}/{name} || echo yes"))? == "yes")
}

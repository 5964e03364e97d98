//! Runs the installer that rmachine has delivered with new daemons, on a host with its own operating system.
//!
//! The installer restarts this daemon, and outlives it because `fleet.service` ends only its main process. It holds a
//! lock while it runs, and leaves its exit code in a file. If a power cut leaves neither, it is run again.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result};
use fleet_lock::upgrade::{Event, Outcome};
use tokio::process::Command;

/// The directory into which `machine_provision::deliver_daemons` puts the program and the script `install`.
const DELIVERED: &str = "/opt/rmachine/next";
/// The installer's exit code if the host runs its old daemons.
const KEPT_OLD: &str = "3";
const RUN: &str = r#"sh install "$0" > log 2>&1; echo $? > code.new && sync && mv code.new code"#;

pub(super) fn install(digest: &str) -> Result<Event> {
    install_from(Path::new(DELIVERED), digest)
}

fn install_from(directory: &Path, digest: &str) -> Result<Event> {
    let running = Event::Waiting("restarting the daemons".into());
    let installer = match File::open(directory.join("install")) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(Event::Ended(Outcome::Failed("the new daemons are no longer on the host".into())));
        }
        opened => opened.context("could not open the installer")?,
    };
    match installer.try_lock() {
        Err(TryLockError::WouldBlock) => return Ok(running),
        locked => locked.context("could not lock the installer")?,
    }
    match fs::read_to_string(directory.join("code")) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        code => {
            let code = code.context("could not read the installer's exit code")?;
            // The log only adds details to a failure.
            let log = fs::read_to_string(directory.join("log")).unwrap_or_default();
            return Ok(Event::Ended(outcome(code.trim(), log.trim())));
        }
    }
    let mut shell = Command::new("sh");
    shell.args(["-c", RUN, digest]).current_dir(directory).process_group(0);
    // The lock passes to the installer with the file.
    shell.stdin(installer).stdout(Stdio::null()).stderr(Stdio::null());
    shell.spawn().context("could not start the installer")?;
    Ok(running)
}

fn outcome(code: &str, log: &str) -> Outcome {
    match code {
        "0" => Outcome::Upgraded("runs the new daemons".into()),
        KEPT_OLD => Outcome::Failed(format!("the host runs its old daemons again: {log}")),
        _ => Outcome::Broken(format!("neither the new daemons nor the old ones start: {log}")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_installer_runs_once_however_often_it_is_asked_for() {
        let directory = tempfile::tempdir().unwrap();
        let install = || install_from(directory.path(), "digest").unwrap();
        assert!(matches!(install(), Event::Ended(Outcome::Failed(_))), "nothing was delivered");
        let script =
            "echo $1 >> runs; timeout 60 sh -c 'until test -e go; do sleep 0.01; done'; cat runs; exit 3";
        fs::write(directory.path().join("install"), script).unwrap();
        (0..3).for_each(|_| assert!(matches!(install(), Event::Waiting(_))));
        fs::write(directory.path().join("go"), "").unwrap();
        let expected = Event::Ended(Outcome::Failed("the host runs its old daemons again: digest".into()));
        test_kit::Wait::up_to(Duration::from_secs(60))
            .every_ms(10)
            .until("its end", || install() == expected);
    }
}

//! This machine's part in a stored upgrade, which [`fleet_lock::upgrade`] describes: the leader advances the record
//! in `operations`, and each machine performs its action in its turn.
//!
//! An action restarts this daemon or the whole machine. Each round therefore reads what has been done from the machine,
//! and remembers nothing.

mod daemons;
mod image;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fleet_lock::upgrade::{self, Action, Boot, Event, Outcome, Phase, Report, Step, Upgrade};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::api::Api;
use crate::operations::Record;

/// The time after which a computer that is still up is told to restart again.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(120);

/// Performs this machine's action whenever the stored upgrade says that it is due.
pub(crate) async fn follow(api: Api) {
    let machine = api.machine.clone();
    let mut record = Record::<Upgrade>::new(&api, upgrade::key(&api.registry));
    let mut last_error = String::new();
    loop {
        let upgrade = record.until(|upgrade| upgrade.turn_of(&machine).is_some()).await;
        let Some(step) = upgrade.turn_of(&machine) else { continue };
        let round = async {
            // The watch may lag behind, and an action must not begin after its turn.
            if api.stored_upgrade().await?.as_ref() != Some(&upgrade) {
                return Ok(());
            }
            let event = act(step).await.unwrap_or_else(|error| Event::Waiting(format!("{error:#}")));
            if event == Event::Waiting(step.note.clone()) {
                return Ok(());
            }
            tracing::info!(?event, "upgrade of this machine");
            api.report_upgrade(&machine, &Report::new(upgrade.id.clone(), event)).await
        };
        let error = round.await.err().map(|error| format!("{error:#}")).unwrap_or_default();
        if !error.is_empty() && error != last_error {
            tracing::warn!(%error, "the upgrade of this machine waits for the cluster");
        }
        last_error = error;
    }
}

/// Takes the action as far as it goes now. After an error, the next round tries again.
async fn act(step: &Step) -> Result<Event> {
    match (&step.action, &step.phase) {
        (Action::Daemons { digest }, _) => daemons::install(digest),
        (Action::Image { release, allow_downgrade }, _) => {
            image::install(release, *allow_downgrade, step.takes_lock).await
        }
        (Action::Restart, Phase::Restarting(before)) => restart(before).await,
        (Action::Restart, _) => Ok(Event::Restarting(this_boot()?)),
        (other, _) => Ok(Event::Ended(Outcome::Failed(format!("its fleetd cannot perform {other:?}")))),
    }
}

/// Restarts the computer, unless it has restarted since the boot `before`.
async fn restart(before: &Boot) -> Result<Event> {
    let now = this_boot()?;
    if now.id != before.id {
        let remark = if now.version == before.version { ", as before" } else { "" };
        return Ok(Event::Ended(Outcome::Upgraded(format!("runs version {}{remark}", now.version))));
    }
    let output = Command::new("systemctl").arg("reboot").kill_on_drop(true).output();
    let output = timeout(REBOOT_TIMEOUT, output).await?.context("could not run systemctl")?;
    ensure!(output.status.success(), "could not restart: {}", String::from_utf8_lossy(&output.stderr));
    sleep(REBOOT_TIMEOUT).await;
    bail!("the computer has not restarted")
}

fn this_boot() -> Result<Boot> {
    let read = |path| std::fs::read_to_string(path).with_context(|| format!("could not read {path}"));
    let release = read("/etc/os-release")?;
    let version = release.lines().find_map(|line| line.strip_prefix("VERSION_ID=")).unwrap_or_default();
    Ok(Boot::new(&read("/proc/sys/kernel/random/boot_id")?, version.trim_matches('"')))
}

//! Hands a delivered image to this machine's updater, and follows its progress. The updater takes the restart lock,
//! tries the image, and rolls back if the machine does not work with it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fleet_lock::upgrade::{Event, IMAGE_UPLOAD, Outcome, ReleaseId, UpdaterStatus};
use tokio::process::Command;
use tokio::time::timeout;

/// The timeout of the updater's commands. `apply` may wait ten minutes for a download, and then writes a slot.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40 * 60);

pub(super) async fn install(release: &ReleaseId, allow_downgrade: bool, takes_lock: bool) -> Result<Event> {
    let before = status().await?;
    // `apply` removes the upload, so it runs once.
    let is_due = Path::new(IMAGE_UPLOAD).exists() && !before.on_trial && before.release != *release;
    if !is_due {
        return Ok(judge(&before, release, None));
    }
    let mut arguments = vec!["apply", IMAGE_UPLOAD, "--digest", &release.digest];
    arguments.extend(allow_downgrade.then_some("--allow-downgrade"));
    arguments.extend((!takes_lock).then_some("--force"));
    let refusal = updater(&arguments).await.err().map(|error| format!("{error:#}"));
    Ok(judge(&status().await?, release, refusal))
}

/// Decides what the updater's status means for an update to `release` that the updater has been asked for.
fn judge(status: &UpdaterStatus, release: &ReleaseId, refusal: Option<String>) -> Event {
    let is_pending = status.pending.as_ref() == Some(release);
    match refusal {
        Some(reason) if !is_pending => Event::Ended(Outcome::Failed(reason)),
        _ if is_pending || status.on_trial || status.locking => Event::Waiting(status.to_string()),
        _ if status.release == *release => Event::Ended(Outcome::Upgraded(format!("runs image {release}"))),
        _ => Event::Ended(Outcome::Failed(format!("it runs its old {status}"))),
    }
}

async fn status() -> Result<UpdaterStatus> {
    let output = updater(&["status", "--format", "json"]).await?;
    serde_json::from_slice(&output).context("the updater gave an unexpected answer")
}

/// Runs `hostos update`. The command is not killed with this daemon, because it may be writing the boot disk.
async fn updater(arguments: &[&str]) -> Result<Vec<u8>> {
    let output = Command::new("/usr/bin/hostos").arg("update").args(arguments).output();
    let output = timeout(COMMAND_TIMEOUT, output).await.context("the updater does not answer")?;
    let output = output.context("could not run the updater")?;
    if !output.status.success() {
        let printed = String::from_utf8_lossy(&output.stderr);
        match printed.split_once("error: ") {
            Some((_, reason)) => bail!("{}", reason.trim()),
            None => bail!("the updater ended with {}", output.status),
        }
    }
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_ends_only_when_the_updater_has_kept_or_dropped_it_and_released_the_lock() {
        let [old, new] =
            ["1", "2"].map(|version| ReleaseId { version: version.into(), digest: "d".repeat(8) });
        for (runs, is_pending, on_trial, locking, refusal, expected) in [
            (&old, true, false, false, None, "Waiting"),
            (&old, true, false, true, Some("the upload is gone"), "Waiting"),
            (&old, false, false, true, Some("it is older"), "Ended(Failed(\"it is older"),
            (&new, false, true, false, None, "Waiting"),
            (&new, false, false, true, None, "Waiting"),
            (&new, false, false, false, None, "Ended(Upgraded(\"runs image 2-dddddddd"),
            (&old, false, false, true, None, "Waiting"),
            (&old, false, false, false, None, "Ended(Failed(\"it runs its old release 1-"),
        ] {
            let pending = is_pending.then(|| new.clone());
            let status = UpdaterStatus {
                release: runs.clone(),
                pending,
                on_trial,
                locking,
                ..UpdaterStatus::default()
            };
            let event = format!("{:?}", judge(&status, &new, refusal.map(str::to_owned)));
            assert!(event.starts_with(expected), "{status}: {event}");
        }
    }
}

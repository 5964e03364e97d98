//! Controls `kv.service` and `fleet.service` through `systemctl`, which both our supervisor and systemd provide.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_join::MemberRole;
use tokio::process::Command;

/// The data directory of this machine's member.
pub const STORE: &str = "/var/lib/kv";
/// The timeout for `systemctl`, which is longer than a service's default stop timeout.
const TIMEOUT: Duration = Duration::from_secs(100);

/// Whether a member of the store has run here.
#[must_use]
pub fn has_store() -> bool {
    Path::new(STORE).exists()
}

/// Starts the member if it is not running, and enables it at boot.
pub async fn start_store() -> Result<()> {
    // The service may have reached its start limit while it had no keys, or after its member was removed.
    let _ = systemctl("reset-failed kv.service").await;
    systemctl("enable --now kv.service").await
}

/// Enables the daemons of a role at boot, and starts them without waiting.
pub async fn start_for(role: MemberRole) -> Result<()> {
    let units = if role == MemberRole::Manager { "kv.service fleet.service" } else { "fleet.service" };
    // A service that has not failed may make this fail, which does no harm.
    let _ = systemctl(&format!("reset-failed {units}")).await;
    systemctl(&format!("enable {units}")).await?;
    // The links that enable the services must survive a power cut.
    nix::unistd::sync();
    systemctl(&format!("start --no-block {units}")).await
}

/// Stops both daemons for good.
pub(crate) async fn disable_both() -> Result<()> {
    systemctl("disable --now fleet.service kv.service").await
}

/// Restarts the store member if it is running, so that it rereads its settings.
pub(crate) async fn restart_store() -> Result<()> {
    systemctl("try-restart kv.service").await
}

/// Restarts fleetd. Its units and tasks keep running.
pub async fn restart_fleet() -> Result<()> {
    systemctl("restart fleet.service").await
}

/// Enables fleetd at boot.
pub async fn enable_fleet() -> Result<()> {
    systemctl("enable fleet.service").await
}

/// Stops the member until the next boot.
pub async fn stop_store() -> Result<()> {
    systemctl("stop kv.service").await
}

/// Stops the member for good, and keeps its data.
pub async fn disable_store() -> Result<()> {
    systemctl("disable --now kv.service").await
}

/// Stops the member for good and deletes its data.
pub async fn erase_store() -> Result<()> {
    disable_store().await?;
    crate::state::remove(&crate::restore::pending::previous())?;
    crate::state::remove(Path::new(STORE))
}

/// Stops and disables the calling fleetd.
pub async fn disable_fleet() -> Result<()> {
    systemctl("disable fleet.service").await?;
    systemctl("stop --no-block fleet.service").await
}

/// Whether the machine is going down.
pub async fn is_shutting_down() -> bool {
    let output = Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_secs(5), output).await;
    matches!(output, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}

async fn systemctl(arguments: &str) -> Result<()> {
    let failed = || format!("`systemctl {arguments}` failed");
    let output = Command::new("systemctl").args(arguments.split(' ')).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, output).await.with_context(failed)?.with_context(failed)?;
    ensure!(output.status.success(), "{}: {}", failed(), String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

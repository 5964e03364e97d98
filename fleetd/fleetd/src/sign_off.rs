//! Shuts down a daemon whose service is being stopped rather than restarted. The daemon stops this machine's units
//! before it deregisters the machine, because other machines would otherwise start those units while they still run
//! here. A daemon that is restarted or killed leaves everything in place for its successor.

use std::time::Duration;

use fleet_agent::{Ledger, UnitManager as _, UnitStatus};
use fleet_registry::RegistryError;
use fleet_unit::UnitName;

use crate::config::Config;
use crate::session::Session;
use crate::units::Units;

/// The time limit for signing off, which is below a service's default stop timeout of 90 s.
const LIMIT: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// If fleetd's service is being stopped rather than restarted, stops this machine's units and deregisters the machine.
/// The machine's lease must stay alive until the units have stopped, so that no other machine starts them.
pub(crate) async fn if_stopped_for_good(config: &Config, session: &Session) {
    if own_job(config).await.as_deref() != Some("stop") {
        return;
    }
    tracing::info!("stopped for good: the units of this machine stop too");
    if stop_units(config).await
        && let Err(error) = sign_off(config, session).await
    {
        tracing::warn!(%error, "could not sign off; the machine's lease will expire");
    }
    if let Some(node) = &session.node {
        node.remove_tasks_if_removed().await;
    }
}

/// Deregisters this machine. Fails on a cloned machine that was rejected for its duplicate id, because the registration
/// belongs to the original machine.
async fn sign_off(config: &Config, session: &Session) -> Result<(), RegistryError> {
    if let Some(registered) = session.registry.machine(&config.machine_id).await? {
        registered.makes_room_for(&session.record.borrow())?;
    }
    session.registry.sign_off(&config.machine_id).await
}

/// Stops and unloads this machine's units. Returns whether that succeeded for all of them.
pub(crate) async fn stop_units(config: &Config) -> bool {
    let stopped =
        async { stop_all(&mut Units::of(config), &mut Ledger::open(&config.units_directory)?).await };
    match tokio::time::timeout(LIMIT, stopped).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => {
            tracing::warn!(error = %format!("{error:#}"), "units of this machine may run here and elsewhere");
        }
        Err(_) => tracing::warn!("units take too long to stop: they may run here and elsewhere"),
    }
    false
}

/// Returns the service manager's current job for fleetd's own service, such as `stop` or `restart`.
pub(crate) async fn own_job(config: &Config) -> Option<String> {
    let service = service_in(&std::fs::read_to_string("/proc/self/cgroup").ok()?)?;
    job_of(config, service).await
}

pub(crate) async fn job_of(config: &Config, service: UnitName) -> Option<String> {
    Some(Units::of(config).states(&[service]).await.ok()?.pop()?.job)
}

/// Returns the service that a process belongs to, given the list of the process's control groups.
fn service_in(cgroups: &str) -> Option<UnitName> {
    let names = cgroups.lines().filter_map(|line| line.rsplit('/').next());
    names.filter(|name| name.ends_with(".service")).find_map(|name| name.parse().ok())
}

async fn stop_all(units: &mut Units, ledger: &mut Ledger) -> anyhow::Result<()> {
    let mut names: Vec<UnitName> = ledger.units().keys().cloned().collect();
    ledger.sort_for_start(&mut names);
    for name in names.iter().rev() {
        // If this process ends before the unit is unloaded, the next daemon must not assume that the unit is running.
        if ledger.units()[name].launched
            && let Err(error) = ledger.interrupt(name, None)
        {
            tracing::warn!(unit = %name, %error, "the next daemon may leave the unit stopped");
        }
        // Errors are ignored: a machine that is shutting down refuses the request, and stops the units itself.
        let _ = units.stop(name).await;
    }
    let is_down = |it: &UnitStatus| ["inactive", "failed"].contains(&it.active.as_str());
    while !names.is_empty() {
        let statuses = units.states(&names).await?;
        if statuses.iter().all(is_down) {
            break;
        }
        // A filesystem is busy until its users have stopped.
        for (name, _) in
            names.iter().zip(&statuses).filter(|(_, it)| it.active == "active" && it.job != "stop")
        {
            let _ = units.stop(name).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for name in &names {
        units.unload(name).await?;
        ledger.remove(name)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_known_by_its_control_group() {
        let service = |cgroups: &str| service_in(cgroups).map(|name| name.to_string());
        assert_eq!(service("0::/system.slice/fleet.service\n").as_deref(), Some("fleet.service"));
        let hybrid = "4:pids:/user.slice\n1:name=systemd:/system.slice/my-fleet.service\n0::/\n";
        assert_eq!(service(hybrid).as_deref(), Some("my-fleet.service"));
        assert_eq!(service("0::/user.slice/user-0.slice/session-1.scope\n"), None);
    }
}

//! Coordinates updates with other machines by sharing restart locks, rejected releases and this machine's status.

use anyhow::{Context as _, Result};
use hostos_api::update::{
    BASE_PATH, LockClient, LockRequest, Overview, PRE_REBOOT, Rejection, STEADY_STATE, Status,
};
use reqwest::Method;
use serde::de::IgnoredAny;
use update_core::Settings;

use crate::host::Host;
use crate::http::Service;
use crate::record::Locks;
use crate::updater::Updater;

const FLEET_SOCKET: &str = "/run/fleet.sock";
/// The path of the cluster's CA certificate. If this file exists, the machine belongs to a cluster, even if fleetd is
/// down. The updater needs to know this, because a machine in a cluster must never restart without coordinating with
/// the other machines.
const AUTHORITY: &str = "/var/lib/fleet/tls/ca.pem";

/// The machine's fleetd, if it is in a cluster.
pub(crate) fn fleet(host: &Host) -> Result<Option<Service<'_>>> {
    let is_member = [FLEET_SOCKET, AUTHORITY].iter().any(|path| host.path(path).exists());
    is_member.then(|| Service::at_socket(host, FLEET_SOCKET, BASE_PATH)).transpose()
}

/// Checks that the machine is registered in the cluster and that its kv member, if it has one, is serving requests.
pub(crate) fn check_membership(host: &Host, fleet: &Service<'_>) -> Result<()> {
    fleet.get::<IgnoredAny>(&format!("/health/{}", host.machine_id())).map(drop)
}

/// The releases that failed here or on another machine.
pub(crate) fn rejections(updater: &Updater<'_>) -> Result<Vec<Rejection>> {
    let mut rejected = updater.record().rejected.clone();
    if let Some(fleet) = fleet(updater.host)? {
        rejected.extend(fleet.get::<Overview>("").context("cannot reach the cluster")?.rejected);
    }
    Ok(rejected)
}

/// Reports the releases that this machine rejected to its cluster.
pub(crate) fn share_rejections(updater: &mut Updater<'_>) -> Result<()> {
    if !updater.record().rejected.is_empty()
        && let Some(fleet) = fleet(updater.host)?
    {
        for rejection in &updater.record().rejected {
            let path = format!("/rejected/{}", rejection.release.digest);
            fleet.send(Method::PUT, &path, rejection).context("cannot reach the cluster")?;
        }
        updater.change(|record| record.rejected.clear())?;
    }
    Ok(())
}

/// Publishes the status to the machine's cluster. Returns false if there is no cluster.
pub(crate) fn share_status(host: &Host, status: &Status) -> Result<bool> {
    let Some(fleet) = fleet(host)? else { return Ok(false) };
    fleet.send(Method::PUT, &format!("/status/{}", host.machine_id()), status).map(|()| true)
}

/// Makes one attempt to acquire all restart locks. The error explains what blocks the restart.
pub(crate) fn lock(updater: &mut Updater<'_>, settings: &Settings) -> Result<()> {
    // The server would take a machine that is not registered for a foreign client, and not check the quorum.
    if let Some(fleet) = fleet(updater.host)? {
        check_membership(updater.host, &fleet).context("waiting to restart")?;
    }
    let locks = Locks { group: settings.lock_group.clone(), url: settings.lock_url.clone() };
    if updater.record().locks.as_ref() != Some(&locks) {
        unlock(updater)?;
        updater.change(|record| record.locks = Some(locks.clone()))?;
    }
    request(updater.host, &locks, PRE_REBOOT).context("waiting to restart")
}

/// Releases the restart locks that this machine has requested, if any.
pub(crate) fn unlock(updater: &mut Updater<'_>) -> Result<()> {
    if let Some(locks) = &updater.record().locks {
        request(updater.host, locks, STEADY_STATE).context("waiting to release the restart lock")?;
    }
    updater.change(|record| record.locks = None)
}

/// Sends a FleetLock request to the external lock server, if one is configured, and then to the cluster. The cluster
/// comes last, because taking its lock drains the machine.
fn request(host: &Host, locks: &Locks, path: &str) -> Result<()> {
    let body =
        LockRequest { client_params: LockClient { id: host.machine_id(), group: locks.group.clone() } };
    let external = locks.url.as_ref().map(|url| Service::at_url(host, url)).transpose()?;
    external.into_iter().chain(fleet(host)?).try_for_each(|server| server.send(Method::POST, path, &body))
}

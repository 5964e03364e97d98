//! The client of a cluster's restart lock, which lets one machine at a time go out of service, and of its list of
//! rejected releases. An upgrade that the workstation performs takes the lock here. Stored operations and the machines'
//! automatic updates take it in the cluster.
//!
//! fleetd's `fleet-lock` grants the lock once it has drained the machine. If a cluster's release lacks these routes,
//! every request counts as granted.

use std::time::Duration;

use fleet_client::Request;
use hostos_api::update::{
    BASE_PATH, DEFAULT_GROUP, LockClient, LockRequest, Overview, PRE_REBOOT, Rejection, ReleaseId,
    STEADY_STATE,
};
use http::Method;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_core::ports::FLEET_PORT;
use serde::Serialize;
use serde_json::Value;

use crate::kv::{self, Kv, wait};
use crate::members::RequestError;
use crate::{cluster, joined};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to keep requesting the lock. The server withholds the lock while it waits for units, so this timeout is
/// longer than the server's wait.
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);
/// The time allowed from the start of a machine's engine until its fleetd has registered.
const FLEET_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster's restart lock, as one of its machines uses it. The default belongs to no cluster, and grants everything.
#[derive(Clone, Default)]
pub struct RestartLock {
    /// The machine's id in the fleet.
    id: String,
    kv: Option<Kv>,
    /// The members' endpoints, in the order in which they are asked.
    endpoints: Vec<String>,
}

impl RestartLock {
    /// Returns the lock of a machine's cluster.
    pub fn of(context: &Context, machine: &Machine) -> Result<Self, Failure> {
        let Some(cluster) = &machine.record.host_options.cluster else { return Ok(Self::default()) };
        let name = &machine.record.name;
        let record = cluster::load(context, cluster)?;
        let id = record.members.get(name).and_then(|member| joined::fleet_id(context, name, member));
        let mut machines = cluster::machines(context, cluster)?;
        // The machine itself is asked last, because its fleetd is about to stop.
        machines.sort_by_key(|machine| machine.record.name == *name);
        Ok(Self {
            id: id.unwrap_or_else(|| machine.record.id.simple().to_string()),
            kv: Some(Kv::without_renewal(context, cluster)?),
            endpoints: endpoints(&machines),
        })
    }

    /// Returns whether the lock is a cluster's, and not the default.
    pub fn is_shared(&self) -> bool {
        self.kv.is_some()
    }

    /// Returns the same lock, which sends its requests to `machines` first.
    #[must_use]
    pub fn preferring(&self, machines: &[Machine]) -> Self {
        let preferred = endpoints(machines);
        let mut lock = self.clone();
        lock.endpoints.sort_by_key(|endpoint| !preferred.contains(endpoint));
        lock
    }

    /// Returns whether the machine holds the lock, as it does after an interrupted upgrade.
    pub fn is_held(&self) -> Result<bool, Failure> {
        Ok(self.overview()?.holders.iter().any(|holder| holder.client.id == self.id))
    }

    /// Returns the name of another machine that holds the lock.
    pub(crate) fn other_holder(&self) -> Option<String> {
        let holders = self.overview().ok()?.holders;
        holders.into_iter().find(|holder| holder.client.id != self.id).map(|holder| holder.name)
    }

    /// Waits until the machine has the lock and is drained. After a failure it neither holds the lock nor is drained.
    pub fn take(&self, context: &Context, printer: &Printer, limit: Duration) -> Result<(), Failure> {
        wait(context, printer, limit.max(LOCK_TIMEOUT), || self.try_take()).inspect_err(|_| self.abandon())
    }

    /// Requests the lock once.
    pub(crate) fn try_take(&self) -> Result<(), Failure> {
        self.request(PRE_REBOOT)
    }

    /// Gives a machine that has just started time to register, so that it can take over the next machine's workloads.
    /// A machine that needs longer, such as a locked manager, does not hold up the others.
    pub fn wait_for_return(&self, context: &Context, machine: &Machine) {
        if !self.is_shared() {
            return;
        }
        // Ask the machine itself if possible, since the others may still know its registration from before the restart.
        let own = cluster::endpoint(machine, FLEET_PORT);
        let asked =
            Self { endpoints: own.map_or_else(|| self.endpoints.clone(), |it| vec![it]), ..self.clone() };
        let health = || asked.call(&Method::GET, &format!("/health/{}", self.id), &());
        if let Err(failure) = kv::eventually(context, FLEET_TIMEOUT, health) {
            tracing::debug!(why = failure.message, "the machine has not returned to the fleet");
        }
    }

    /// Ends the drain, waits until the machine's units and tasks run again, and releases the lock.
    pub fn release(&self, context: &Context, printer: &Printer, limit: Duration) -> Result<(), Failure> {
        wait(context, printer, limit.max(LOCK_TIMEOUT), || self.request(STEADY_STATE))
    }

    /// Releases the lock at once, and ends the drain that came with it.
    pub(crate) fn abandon(&self) {
        // Ignore errors: the machine may never have held the lock, and `rmachine status` shows a lock that is left
        // behind.
        let _ = self.call(&Method::DELETE, &format!("/lock/{}", self.id), &());
    }

    /// Returns why the cluster has rejected a release, if it has.
    pub fn rejection_of(
        &self,
        context: &Context,
        printer: &Printer,
        limit: Duration,
        release: &ReleaseId,
    ) -> Result<Option<Rejection>, Failure> {
        Ok(wait(context, printer, limit, || self.overview())?.rejection_of(release).cloned())
    }

    /// Keeps the cluster's other machines from installing a release.
    pub fn reject(&self, rejection: &Rejection) -> Result<(), Failure> {
        let path = format!("/rejected/{}", rejection.release.digest);
        kv::retry(3 * REQUEST_TIMEOUT, || self.call(&Method::PUT, &path, rejection)).map(drop)
    }

    /// Undoes [`Self::reject`].
    pub fn allow(&self, release: &ReleaseId) -> Result<(), Failure> {
        self.call(&Method::DELETE, &format!("/rejected/{}", release.digest), &()).map(drop)
    }

    pub(crate) fn overview(&self) -> Result<Overview, Failure> {
        Ok(serde_json::from_value(self.call(&Method::GET, "", &())?).unwrap_or_default())
    }

    /// Sends a request of the FleetLock protocol.
    fn request(&self, path: &str) -> Result<(), Failure> {
        let client_params = LockClient { id: self.id.clone(), group: DEFAULT_GROUP.into() };
        self.call(&Method::POST, path, &LockRequest { client_params }).map(drop)
    }

    fn call(&self, method: &Method, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        let Some(kv) = &self.kv else { return Ok(Value::Null) };
        let body = serde_json::to_string(body).expect("requests are plain JSON");
        let request = Request::verbatim(method.clone(), &format!("{BASE_PATH}{path}")).with_body(body);
        match kv.call_fleet_at(&self.endpoints, request, REQUEST_TIMEOUT) {
            Err(RequestError::Unknown { .. } | RequestError::NoFleet { .. }) => Ok(Value::Null),
            answer => Ok(answer?),
        }
    }
}

fn endpoints(machines: &[Machine]) -> Vec<String> {
    machines.iter().filter_map(|machine| cluster::endpoint(machine, FLEET_PORT)).collect()
}

//! Accesses a cluster's restart lock and its list of rejected releases through fleetd. If the machine has no cluster,
//! or the cluster's release lacks these API routes, every request is treated as granted.

use std::time::Duration;

use hostos_api::update::{
    BASE_PATH, DEFAULT_GROUP, ErrorBody, LockClient, LockRequest, Overview, PROTOCOL_HEADER, Rejection,
};
use http::{HeaderValue, Method, Request};
use kv_client::Tls;
use machine_cluster::{cluster, kv};
use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::tasks::runtime;
use machine_core::ports::FLEET_PORT;
use machine_types::MachineName;
use scaled_timeout::scaled;
use serde::Serialize;

use super::Job;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to keep requesting the restart lock. The server withholds the lock while it waits for units, so this
/// timeout is longer than the server's wait.
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between requests. It is not shorter because each request makes the server read the whole cluster's
/// state, while the server's machine is busy starting tasks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct Coordinator {
    endpoints: Vec<String>,
    tls: Option<Tls>,
}

impl Coordinator {
    pub(super) fn of(context: &Context, name: Option<&MachineName>) -> Result<Self, Failure> {
        let Some(name) = name else { return Ok(Self::default()) };
        let machines = cluster::machines(context, name)?;
        Ok(Self {
            endpoints: machines.iter().filter_map(|machine| cluster::endpoint(machine, FLEET_PORT)).collect(),
            tls: Some(kv::tls(&context.store.cluster(name))?),
        })
    }

    /// Returns a coordinator that sends its requests only to machines that already run the job's image, provided that
    /// one of them answers within `limit`. Those machines are preferred because older releases make fewer checks. For
    /// example, 0.3.0 does not wait for swarm tasks.
    pub(super) fn newest(&self, job: &Job<'_>, limit: Duration) -> Self {
        let cluster =
            if self.endpoints.is_empty() { None } else { job.machine.record.host_options.cluster.as_ref() };
        let mut machines =
            cluster.and_then(|name| cluster::machines(job.context, name).ok()).unwrap_or_default();
        machines.retain(|machine| machine.driver.image().as_ref() == Some(&job.image.id));
        let endpoints =
            machines.iter().filter_map(|machine| cluster::endpoint(machine, FLEET_PORT)).collect();
        let upgraded = Self { endpoints, tls: self.tls.clone() };
        let answers = kv::eventually(job.context, limit, || upgraded.call(&Method::GET, "", &())).is_ok();
        if answers && !upgraded.endpoints.is_empty() { upgraded } else { self.clone() }
    }

    /// Fails if the cluster has rejected the job's release after a failed update. With `--retry`, lifts the rejection
    /// instead.
    pub(super) fn admit(&self, job: &Job<'_>) -> Result<(), Failure> {
        let answer = repeat(job, job.timeout(), || self.call(&Method::GET, "", &()))?;
        let overview: Overview = serde_json::from_str(&answer).unwrap_or_default();
        match overview.rejection_of(job.release) {
            Some(_) if job.args.retry => {
                self.call(&Method::DELETE, &format!("/rejected/{}", job.release.digest), &()).map(drop)
            }
            Some(rejection) => Err(Failure::new(rejection.to_string()).hint("try it again with --retry")),
            None => Ok(()),
        }
    }

    pub(super) fn reject(&self, rejection: &Rejection) -> Result<(), Failure> {
        let path = format!("/rejected/{}", rejection.release.digest);
        kv::retry(3 * REQUEST_TIMEOUT, || self.call(&Method::PUT, &path, rejection)).map(drop)
    }

    /// Repeats a FleetLock request for the job's machine until it is granted, and shows the user why the request has to
    /// wait.
    pub(super) fn wait_for(&self, job: &Job<'_>, path: &str) -> Result<(), Failure> {
        let request =
            LockRequest { client_params: LockClient { id: machine_id(job), group: DEFAULT_GROUP.into() } };
        repeat(job, LOCK_TIMEOUT.max(job.timeout()), || self.call(&Method::POST, path, &request)).map(drop)
    }

    /// Releases the restart lock and undrains a machine whose restart has been cancelled.
    pub(super) fn abandon(&self, job: &Job<'_>) {
        // Ignore errors: the machine may never have held the lock, and `rmachine status` shows a lock that is left
        // behind.
        let _ = self.call(&Method::DELETE, &format!("/lock/{}", machine_id(job)), &());
    }

    fn call(&self, method: &Method, path: &str, body: &impl Serialize) -> Result<String, Failure> {
        let runtime = runtime()?;
        let mut unreachable = None;
        let mut is_too_old = false;
        for endpoint in &self.endpoints {
            let mut request = Request::new(serde_json::to_string(body).expect("requests are plain JSON"));
            *request.method_mut() = method.clone();
            request.headers_mut().insert(PROTOCOL_HEADER, HeaderValue::from_static("true"));
            let url = format!("https://{endpoint}{BASE_PATH}{path}");
            match runtime.block_on(kv_client::fetch::send(
                &url,
                request,
                self.tls.as_ref(),
                scaled(REQUEST_TIMEOUT),
            )) {
                Ok((200, _, text)) => return Ok(text),
                Ok((404, ..)) => is_too_old = true,
                Ok((status, _, text)) => {
                    let failure = Failure::new(
                        serde_json::from_str(&text).map_or(text, |error: ErrorBody| error.value),
                    );
                    return Err(if status == 423 { failure } else { failure.within(&url) });
                }
                Err(error) => unreachable = Some(Failure::new(chain(&error))),
            }
        }
        match unreachable {
            Some(failure) if !is_too_old => Err(failure),
            _ => Ok(String::new()),
        }
    }
}

/// Repeats a request until it succeeds or `limit` has passed. Prints the reason for the failure whenever that reason
/// changes.
fn repeat(
    job: &Job<'_>,
    limit: Duration,
    request: impl Fn() -> Result<String, Failure>,
) -> Result<String, Failure> {
    let mut shown = String::new();
    kv::eventually(job.context, limit, || {
        if !shown.is_empty() {
            std::thread::sleep(POLL_INTERVAL);
        }
        request().inspect_err(|failure| {
            if std::mem::replace(&mut shown, failure.message.clone()) != failure.message {
                job.printer.step(&format!("waiting: {shown}"));
            }
        })
    })
}

fn machine_id(job: &Job<'_>) -> String {
    job.machine.record.id.simple().to_string()
}

//! The workstation's one client of a cluster's members. [`Kv`] knows where they are and has the credential, and every
//! request goes through it: to fleet's API (`members`), to one member of the store, or to whichever member serves
//! (`connection`). A failure's kind tells refused, unreachable and slow apart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use cluster_core::members::Change;
pub use cluster_core::members::Member as KvMember;
use fleet_client::Request;
use fleet_join::{InviteRequest, InviteTerms, MemberRole};
use http::Method;
use kv_client::fetch::fetch;
use kv_client::{Client, Tls};
use machine_control::context::Context;
use machine_control::failure::{Failure, FailureKind, chain};
use machine_control::progress::Printer;
use machine_control::{machine, tasks};
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_types::MachineName;
use scaled_timeout::scaled;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use uuid::Uuid;

use crate::cluster::{endpoint, machines};
use crate::connection::{self, ConnectError, Connection};
use crate::keys;
use crate::members::{self, RequestError};

/// The timeout of one request to one member. A machine that is down may accept the connection and never respond.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of a change, which completes only when a majority has it. Retrying too soon would submit a second
/// change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a refusal is repeated. A new user or role takes a moment to reach every member.
const REFUSAL_GRACE: Duration = Duration::from_secs(15);
/// The timeout of a call that only one member can answer.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between questions about a drain. It is not shorter because each makes the server read the whole cluster's
/// state, while the server's machine is busy starting tasks.
const DRAIN_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const LONGEST_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The error message of a learner that rejects a request. etcd's protocol identifies this error only by its text.
const LEARNER_REFUSAL: &str = kv_api::ErrorKind::NotSupportedForLearner.text();

/// A client for the members of one cluster.
#[derive(Clone)]
pub struct Kv {
    name: MachineName,
    /// The cluster's directory, which has the client certificate.
    pub(crate) directory: PathBuf,
    tls: Tls,
    runtime: Arc<Runtime>,
    /// The name, the kv endpoint and the fleetd endpoint of each machine.
    machines: Vec<(MachineName, Option<String>, Option<String>)>,
}

/// The status that one kv member reports.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KvStatus {
    pub id: u64,
    pub leader: u64,
    pub revision: u64,
    /// The member's errors, such as the reason why it refuses writes.
    pub errors: Vec<String>,
}

impl KvStatus {
    /// Returns the member's errors except the lack of a leader, which concerns the whole cluster.
    pub fn own_errors(&self) -> impl Iterator<Item = &String> {
        // etcd's protocol reports these errors only as text.
        self.errors.iter().filter(|error| !error.contains(kv_api::ErrorKind::NoLeader.text()))
    }

    fn read(answer: &Value) -> Self {
        Self {
            id: id(&answer["header"]["member_id"]),
            leader: id(&answer["leader"]),
            revision: id(&answer["header"]["revision"]),
            errors: serde_json::from_value(answer["errors"].clone()).unwrap_or_default(),
        }
    }
}

impl Kv {
    /// Creates a client for all stored machines of a cluster.
    pub fn of(context: &Context, name: &MachineName) -> Result<Self, Failure> {
        let kv = Self::without_renewal(context, name)?;
        crate::users::renew(&kv.directory, &kv);
        Ok(kv)
    }

    /// Creates a client as [`Kv::of`] does, but sends no request, not even if the user's certificate is due.
    pub(crate) fn without_renewal(context: &Context, name: &MachineName) -> Result<Self, Failure> {
        let mut found = machines(context, name)?;
        found.retain(|machine| !machine_control::address::is_displaced(machine));
        let at = |machine: &machine::Machine| {
            (machine.record.name.clone(), endpoint(machine, KV_PORT), endpoint(machine, FLEET_PORT))
        };
        let dir = context.store.cluster(name);
        Ok(Self {
            name: name.clone(),
            directory: dir.clone(),
            tls: tls(&dir)?,
            runtime: Arc::new(tasks::runtime()?),
            machines: found.iter().map(at).collect(),
        })
    }

    /// Returns the same client with another credential.
    pub(crate) fn with_tls(self, tls: Tls) -> Self {
        Self { tls, ..self }
    }

    /// Returns a client of only the manager at `host`, which need not have a record.
    pub(crate) fn only_at(self, host: &str) -> Self {
        let [store, fleet] = [KV_PORT, FLEET_PORT].map(|port| Some(format!("{host}:{port}")));
        Self { machines: vec![(self.name.clone(), store, fleet)], ..self }
    }

    /// Connects to the first member of the store that serves. `limit` is the timeout for that and for each later call.
    pub(crate) fn connect(&self, limit: Duration) -> Result<Connection, ConnectError> {
        let endpoints: Vec<&str> = self.endpoints().map(|(_, at)| at).collect();
        Connection::to(&endpoints, &self.tls, Arc::clone(&self.runtime), limit)
    }

    /// Calls the member of the store on `machine`, whether or not that member has a leader.
    pub fn call_member<T>(
        context: &Context,
        cluster: &MachineName,
        machine: &machine::Machine,
        work: impl AsyncFnOnce(&Client) -> anyhow::Result<T>,
    ) -> Result<T, Failure> {
        let name = &machine.record.name;
        let kv = Self::without_renewal(context, cluster)?;
        let at = endpoint(machine, KV_PORT)
            .ok_or_else(|| Failure::new(format!("machine `{name}` has no kv that is reached")))?;
        kv.call_member_at(&at, work)
            .map_err(|error| Failure::new(format!("the kv of `{name}` failed: {error:#}")))
    }

    pub(crate) fn call_member_at<T>(
        &self,
        endpoint: &str,
        work: impl AsyncFnOnce(&Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.runtime.block_on(async {
            work(&connection::client_at(endpoint, self.tls.clone(), MEMBER_TIMEOUT)?).await
        })
    }

    /// Sends later requests only to the machines for which `keep` holds.
    pub fn retain(&mut self, keep: impl Fn(&MachineName) -> bool) {
        self.machines.retain(|(name, ..)| keep(name));
    }

    /// Sends later requests to this machine only if no other answers.
    pub(crate) fn ask_last(&mut self, machine: &MachineName) {
        self.machines.sort_by_key(|(name, ..)| name == machine);
    }

    /// Returns the kv endpoints, by machine.
    pub fn endpoints(&self) -> impl Iterator<Item = (&MachineName, &str)> {
        self.machines.iter().filter_map(|(name, kv, _)| Some((name, kv.as_deref()?)))
    }

    /// Returns the fleetd endpoints, by machine.
    pub(crate) fn fleet_endpoints(&self) -> impl Iterator<Item = (&MachineName, &str)> {
        self.machines.iter().filter_map(|(name, _, fleet)| Some((name, fleet.as_deref()?)))
    }

    /// Sends a request to fleetd's API for managing users, whose paths start with `/access`.
    pub(crate) fn call_for_users(&self, request: Request) -> Result<Value, Failure> {
        self.call_fleet_within(request, CHANGE_TIMEOUT).map_err(|error| match error {
            RequestError::Unknown { .. } => Failure::new("a manager is too old for users")
                .hint("upgrade all machines with `rmachine upgrade`"),
            other => other.into(),
        })
    }

    /// Returns the member list, from the first member that answers.
    pub fn members(&self) -> Result<Vec<KvMember>, Failure> {
        let answer = self.any("/v3/cluster/member/list", &json!({ "linearizable": true }))?;
        let members = answer["members"].as_array().map(Vec::as_slice).unwrap_or_default();
        Ok(members.iter().map(member).collect())
    }

    /// Returns the member list as this machine's kv sees it. The list may be stale, because a member responds even
    /// without a quorum.
    pub(crate) fn members_seen_by(&self, machine: &MachineName) -> Result<Vec<KvMember>, Failure> {
        let answer =
            self.call(self.endpoint(machine)?, "/v3/cluster/member/list", &json!({ "linearizable": false }))?;
        let members = answer["members"].as_array().map(Vec::as_slice).unwrap_or_default();
        Ok(members.iter().map(member).collect())
    }

    /// Applies the membership changes that `plan` computes from the current member list.
    pub(crate) fn change_members(
        &self,
        plan: impl FnOnce(&[KvMember]) -> Vec<Change>,
    ) -> Result<(), Failure> {
        for change in plan(&self.members()?) {
            let (verb, request) = match change {
                Change::AddLearner(url) => ("add", json!({ "peerURLs": [url], "isLearner": true })),
                Change::Promote(id) => ("promote", json!({ "ID": id.to_string() })),
                Change::Remove(id) => ("remove", json!({ "ID": id.to_string() })),
                other => return Err(Failure::new(format!("{other:?} is not a supported change of members"))),
            };
            self.any(&format!("/v3/cluster/member/{verb}"), &request)?;
            tracing::debug!(target: "step", verb, "members changed");
        }
        Ok(())
    }

    /// Returns the status of one machine's kv.
    pub fn status(&self, machine: &MachineName) -> Result<KvStatus, Failure> {
        Ok(KvStatus::read(&self.call(self.endpoint(machine)?, "/v3/maintenance/status", &json!({}))?))
    }

    fn endpoint(&self, machine: &MachineName) -> Result<&str, Failure> {
        let found = self.endpoints().find(|(name, _)| *name == machine).map(|(_, at)| at);
        found.ok_or_else(|| Failure::new(format!("machine `{machine}` has no kv that is reached")))
    }

    /// Queries the kv of all machines in parallel, and returns the statuses of those that answer.
    pub fn statuses(&self) -> BTreeMap<MachineName, KvStatus> {
        let urls = self.endpoints().map(|(name, at)| (name, format!("https://{at}/v3/maintenance/status")));
        let answers = self.call_each(urls, Some("{}")).into_iter();
        answers.filter_map(|(name, answer)| Some((name, KvStatus::read(&answer.ok()?)))).collect()
    }

    /// Returns the health that each machine's fleetd reports, or why it does not answer.
    pub(crate) fn healths(&self) -> Vec<(MachineName, Result<Value, String>)> {
        self.get_from_each("/health", |_| true)
    }

    /// Sends a GET to all `chosen` machines in parallel. `path` is relative to the prefix of fleet's API.
    pub(crate) fn get_from_each(
        &self,
        path: &str,
        chosen: impl Fn(&MachineName) -> bool,
    ) -> Vec<(MachineName, Result<Value, String>)> {
        let target = Request::get(path).target;
        let urls = self
            .machines
            .iter()
            .filter(|(name, ..)| chosen(name))
            .filter_map(|(name, _, at)| Some((name, format!("https://{}{target}", at.as_ref()?))));
        self.call_each(urls, None)
    }

    /// Requests all URLs in parallel, with POST if there is a body and with GET otherwise.
    fn call_each<'a>(
        &self,
        urls: impl Iterator<Item = (&'a MachineName, String)>,
        body: Option<&str>,
    ) -> Vec<(MachineName, Result<Value, String>)> {
        let calls = urls.map(|(name, url)| async move {
            let method = if body.is_some() { Method::POST } else { Method::GET };
            let answer =
                match fetch(method, &url, body.map(str::to_owned), Some(&self.tls), scaled(READ_TIMEOUT))
                    .await
                {
                    Ok((200, _, text)) => serde_json::from_str(&text).map_err(|error| error.to_string()),
                    Ok((status, ..)) => Err(format!("it answers {status}")),
                    Err(error) => Err(chain(&error)),
                };
            (name.clone(), answer)
        });
        self.runtime.block_on(futures_util::future::join_all(calls))
    }

    /// Returns the values of the keys below `prefix`.
    pub(crate) fn get_prefix(&self, prefix: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Failure> {
        let end = kv_client::prefix_end(prefix.as_bytes());
        let request =
            json!({ "key": BASE64_STANDARD.encode(prefix), "range_end": BASE64_STANDARD.encode(end) });
        let answer = self.any("/v3/kv/range", &request)?;
        let bytes =
            |value: &Value| BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default();
        let pairs = answer["kvs"].as_array().into_iter().flatten();
        Ok(pairs.map(|pair| (bytes(&pair["key"]), bytes(&pair["value"]))).collect())
    }

    /// Returns the names of the raised alarms.
    pub fn alarms(&self) -> Result<Vec<String>, Failure> {
        let answer = self.any("/v3/maintenance/alarm", &json!({ "action": "GET" }))?;
        let alarms = answer["alarms"].as_array().map(Vec::as_slice).unwrap_or_default();
        Ok(alarms.iter().filter_map(|alarm| Some(alarm["alarm"].as_str()?.to_owned())).collect())
    }

    /// Gets all pages of `path` from the first fleetd that answers. `path` is relative to the prefix of fleet's API.
    pub fn fleet(&self, path: &str) -> Result<Value, Failure> {
        Ok(crate::pages::read_all(path, |path| self.call_fleet(Request::get(path)))?)
    }

    /// Returns the state of host updates; `None` from a release without an updater.
    pub fn updates(&self) -> Result<Option<Value>, Failure> {
        match self.call_fleet(Request::get("/updates")) {
            Err(RequestError::Unknown { .. }) => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    /// Returns a message for each swarm replica that has left volume data behind or is waiting for its data, and for
    /// each service that would leave its data behind. The flag beside each message is true if a replica is waiting.
    /// Older managers report no messages.
    pub fn volume_notes(&self) -> Result<Vec<(String, bool)>, Failure> {
        let answer = match self.call_fleet(Request::get("/volumes")) {
            Err(RequestError::Unknown { .. }) => Value::Null,
            result => result?,
        };
        let notes = answer["notes"].as_object().into_iter().flatten();
        let waits = |slot: &str| answer["waiting"].as_array().into_iter().flatten().any(|it| it == slot);
        Ok(notes
            .filter_map(|(slot, note)| Some((format!("{slot}: {}", note.as_str()?), waits(slot))))
            .collect())
    }

    /// Sends a request about volumes, with `body` unless it is null. Returns `None` if the manager is too old for it.
    pub fn call_volumes(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        limit: Duration,
    ) -> Result<Option<Value>, Failure> {
        let request = Request::new(method, path);
        let request = if body.is_null() { request } else { request.with_body(body.to_string()) };
        match self.call_fleet_within(request, limit) {
            Err(RequestError::Unknown { .. }) => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    /// Returns the names of the swarm tasks on a machine. Older managers report none.
    pub(crate) fn tasks_on(&self, id: &str) -> Result<Vec<String>, Failure> {
        let answer = match self.call_fleet(Request::get(&format!("/tasks/{id}"))) {
            Err(RequestError::Unknown { .. }) => Value::Null,
            result => result?,
        };
        Ok(answer.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    /// Returns the units that are scheduled to a machine. Global units are not among them, since they do not move.
    pub(crate) fn units_on(&self, id: &str) -> Result<Vec<String>, Failure> {
        let units = self.fleet("/units")?;
        let here = units["units"].as_array().into_iter().flatten().filter(|unit| unit["machineID"] == id);
        Ok(here.filter_map(|unit| unit["name"].as_str().map(str::to_owned)).collect())
    }

    /// Returns the health of one machine, through the first fleetd that answers.
    pub(crate) fn health_of(&self, id: Uuid) -> Result<Value, Failure> {
        Ok(self.call_fleet(Request::health(Some(&id.simple().to_string())))?)
    }

    /// Drains a machine, so that its workloads move to other machines, or ends its drain.
    pub(crate) fn set_draining(&self, id: &str, is_draining: bool) -> Result<(), Failure> {
        self.change_fleet(Request::drain(id, is_draining))
    }

    /// Removes a machine from the fleet, which invalidates its certificates.
    pub(crate) fn remove_machine(&self, id: Uuid) -> Result<(), Failure> {
        self.remove_member(&id.simple().to_string())
    }

    /// Removes a member from the fleet by the id in its certificate.
    pub(crate) fn remove_member(&self, id: &str) -> Result<(), Failure> {
        self.change_fleet(Request::remove_machine(id, true))
    }

    /// Allows a machine that was removed from the fleet to join again.
    pub(crate) fn readmit_machine(&self, id: Uuid) -> Result<(), Failure> {
        self.change_fleet(Request::new(Method::PUT, &format!("/machines/{}", id.simple())))
    }

    /// Adds or removes a floating address.
    pub(crate) fn change_address(&self, method: Method, address: std::net::Ipv4Addr) -> Result<(), Failure> {
        match self.call_fleet(Request::new(method, &format!("/addresses/{address}"))) {
            Ok(_) => Ok(()),
            Err(RequestError::Unknown { .. }) => {
                Err(Failure::new("a manager is too old for floating addresses")
                    .hint("upgrade all managers with `rmachine upgrade`"))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Records that all machines have this build of an image. The record is used when the image's tag is next deployed.
    pub fn record_build(&self, image: &str, architecture: &str, id: &str) -> Result<(), Failure> {
        let build = json!({ "image": image, "architecture": architecture, "id": id });
        match self.call_fleet(Request::new(Method::PUT, "/images").with_body(build.to_string())) {
            Err(RequestError::Unknown { .. }) => Err(Failure::new("a machine is older than release 0.5.0")),
            result => Ok(result.map(drop)?),
        }
    }

    /// Sends a request to a path below `/backups`. The manager may try to reach a bucket before it responds.
    pub(crate) fn call_backups(&self, request: Request) -> Result<Value, Failure> {
        match self.call_fleet_within(request, CHANGE_TIMEOUT) {
            Err(RequestError::Unknown { .. }) => {
                Err(Failure::new("a machine is too old for scheduled backups")
                    .hint("upgrade all machines with `rmachine upgrade`"))
            }
            result => Ok(result?),
        }
    }

    /// Sends a change to the fleet. If the fleet does not know the target, that counts as success.
    fn change_fleet(&self, request: Request) -> Result<(), Failure> {
        match self.call_fleet(request) {
            Ok(_) | Err(RequestError::Unknown { .. }) => tracing::debug!(target: "step", "fleet changed"),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Replaces the workers' join token with one that is valid for `life`.
    pub(crate) fn rotate_worker_token(&self, life: Duration) -> Result<fleet_join::JoinToken, Failure> {
        let body = json!({ "validSeconds": life.as_secs() }).to_string();
        let answer =
            self.call_fleet(Request::new(Method::POST, "/join/tokens/worker/rotate").with_body(body))?;
        let token = answer["worker"].as_str().unwrap_or_default().parse::<fleet_join::JoinToken>();
        token.map_err(|error| Failure::because("the fleet gave no join token", &error))
    }

    /// Posts an empty object to fleet's API.
    pub fn post_to_fleet(&self, path: &str) -> Result<Value, Failure> {
        Ok(self.call_fleet(Request::new(Method::POST, path).with_body("{}"))?)
    }

    /// Creates a single-use token that lets the machine `id` join as a worker under the given `names`.
    pub fn invite(&self, id: Uuid, names: &[String], good_for: Duration) -> Result<String, Failure> {
        let request = InviteRequest {
            machine_id: id.simple().to_string(),
            role: MemberRole::Worker,
            names: names.to_vec(),
            valid_seconds: good_for.as_secs().try_into().unwrap_or(u32::MAX),
        };
        self.invite_on(&request, &InviteTerms::default())
    }

    /// Stores an invitation, and returns its token.
    pub(crate) fn invite_on(&self, request: &InviteRequest, terms: &InviteTerms) -> Result<String, Failure> {
        let mut body = json!(request);
        if let (Some(body), Value::Object(terms)) = (body.as_object_mut(), json!(terms)) {
            body.extend(terms);
        }
        let answer =
            self.call_fleet(Request::new(Method::POST, "/join/invitations").with_body(body.to_string()))?;
        let token = answer["token"].as_str().map(str::to_owned);
        token.ok_or_else(|| Failure::new("the fleet gave no invitation"))
    }

    pub(crate) fn call_fleet(&self, request: Request) -> Result<Value, RequestError> {
        let limit = if request.method == Method::GET { READ_TIMEOUT } else { CHANGE_TIMEOUT };
        self.call_fleet_within(request, limit)
    }

    /// Sends a request to each fleetd until one answers. `limit` is the time that each member has for its answer.
    fn call_fleet_within(&self, request: Request, limit: Duration) -> Result<Value, RequestError> {
        let endpoints: Vec<String> = self.fleet_endpoints().map(|(_, at)| at.to_owned()).collect();
        self.call_fleet_at(&endpoints, request, limit)
    }

    pub(crate) fn call_fleet_at(
        &self,
        endpoints: &[String],
        request: Request,
        limit: Duration,
    ) -> Result<Value, RequestError> {
        self.runtime.block_on(members::call_fleet(self.name.as_str(), endpoints, &self.tls, request, limit))
    }

    /// Sends a request to one member after another, until a member answers. If a voter rejects the request, no further
    /// member is tried, since all of them would reject it too.
    fn any(&self, path: &str, request: &Value) -> Result<Value, RequestError> {
        let mut last = RequestError::NoneRuns { cluster: self.name.to_string() };
        for (_, at) in self.endpoints() {
            match self.call(at, path, request) {
                Ok(answer) => return Ok(answer),
                Err(RequestError::NotNow(reason)) if !reason.contains(LEARNER_REFUSAL) => {
                    return Err(RequestError::NotNow(reason));
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn call(&self, at: &str, path: &str, request: &Value) -> Result<Value, RequestError> {
        let url = format!("https://{at}{path}");
        let changes = ["add", "remove", "promote"].iter().any(|verb| path.ends_with(verb));
        let limit = scaled(if changes { CHANGE_TIMEOUT } else { READ_TIMEOUT });
        let pending = fetch(Method::POST, &url, Some(request.to_string()), Some(&self.tls), limit);
        let (status, _, text) = self.runtime.block_on(pending)?;
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        match status {
            200 => Ok(answer),
            400 | 404 | 409 | 429 => {
                Err(RequestError::NotNow(answer["message"].as_str().unwrap_or(&text).trim().to_owned()))
            }
            _ => Err(RequestError::answered(url, status, &text)),
        }
    }
}

/// Retries `attempt` until it succeeds, the user presses Ctrl-C, or `limit` ([scaled] by `--timeout`) expires. On
/// expiry, returns the last error. A request that the members keep refusing ends after a few seconds.
pub fn eventually<T>(
    context: &Context,
    limit: Duration,
    mut attempt: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut cancelled = Ok(());
    let outcome = retry(limit, || {
        cancelled = context.cancel().check();
        if cancelled.is_err() { Ok(None) } else { attempt().map(Some) }
    })?;
    cancelled?;
    outcome.ok_or_else(|| Failure::new("interrupted"))
}

/// Retries as [`eventually`] does, but ignores Ctrl-C, which must not interrupt a clean-up.
pub fn retry<T>(limit: Duration, mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let start = Instant::now();
    let mut attempts = Attempts::new(scaled(limit), scaled(REFUSAL_GRACE));
    loop {
        let began = Instant::now();
        match attempt() {
            Ok(value) => return Ok(value),
            Err(failure) if !attempts.go_on(failure.kind(), start.elapsed()) => return Err(failure),
            Err(failure) => tracing::debug!(failure.message, "trying again"),
        }
        // Each attempt costs a slow machine a handshake. Pause for as long as the attempt took, to leave the machine
        // time for the work that we are waiting for.
        std::thread::sleep(began.elapsed().clamp(RETRY_DELAY, LONGEST_RETRY_DELAY));
    }
}

/// Repeats a question about a drain until it succeeds or `limit` has passed. Shows the user what it waits for whenever
/// that changes, unless the failure has no message.
pub(crate) fn wait<T>(
    context: &Context,
    printer: &Printer,
    limit: Duration,
    mut ask: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut shown = String::new();
    eventually(context, limit, || {
        if !shown.is_empty() {
            std::thread::sleep(DRAIN_INTERVAL);
        }
        ask().inspect_err(|failure| {
            if failure.message != shown && !failure.message.is_empty() {
                shown.clone_from(&failure.message);
                printer.step(&format!("waiting: {shown}"));
            }
        })
    })
}

/// Decides for how long a request is repeated.
struct Attempts {
    limit: Duration,
    refusal_grace: Duration,
    /// The time since which every attempt was refused.
    refused_since: Option<Duration>,
}

impl Attempts {
    fn new(limit: Duration, refusal_grace: Duration) -> Self {
        Self { limit, refusal_grace, refused_since: None }
    }

    /// Returns whether another attempt follows a failure of this kind, at the time `now` after the first attempt.
    fn go_on(&mut self, kind: FailureKind, now: Duration) -> bool {
        self.refused_since = (kind == FailureKind::Refused).then(|| self.refused_since.unwrap_or(now));
        now < self.limit && self.refused_since.is_none_or(|since| now < since + self.refusal_grace)
    }
}

pub fn tls(dir: &Path) -> Result<Tls, Failure> {
    // The present certificate may still work.
    if let Err(failure) = keys::renew_client(dir) {
        tracing::debug!(why = failure.message, "client not renewed");
    }
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|file| dir.join(file));
    Tls::from_files(&ca, Some(&cert), Some(&key))
        .map_err(|error| Failure::because("the keys of the cluster are unusable", &error))
}

fn member(value: &Value) -> KvMember {
    let urls = value["peerURLs"].as_array().map(Vec::as_slice).unwrap_or_default();
    KvMember::new(
        id(&value["ID"]),
        value["name"].as_str().unwrap_or_default().to_owned(),
        urls.iter().filter_map(|url| Some(url.as_str()?.to_owned())).collect(),
        value["isLearner"].as_bool().unwrap_or(false),
    )
}

/// Parses a 64-bit number, which protobuf's JSON encodes as a string.
pub(crate) fn id(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

#[test]
fn only_a_refusal_ends_the_attempts_before_their_limit() {
    let limit = REFUSAL_GRACE * 40;
    for kind in [FailureKind::Unreachable, FailureKind::Slow, FailureKind::Other, FailureKind::Refused] {
        let mut attempts = Attempts::new(limit, REFUSAL_GRACE);
        assert!(attempts.go_on(kind, REFUSAL_GRACE * 2));
        assert_eq!(attempts.go_on(kind, REFUSAL_GRACE * 3), kind != FailureKind::Refused);
        assert!(attempts.go_on(FailureKind::Other, REFUSAL_GRACE * 4));
        assert!(attempts.go_on(kind, REFUSAL_GRACE * 5));
        assert!(!attempts.go_on(kind, limit));
    }
}

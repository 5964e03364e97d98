//! Manages a cluster's users and audit log through a manager's fleetd. The access rules are in `access-core`.

pub mod admitted;
mod login;
pub mod recovery_key;

use std::collections::BTreeSet;
use std::path::Path;

pub use access_core::Role;
pub use access_core::audit::Entry;
use access_core::stacks::Scope;
pub use access_core::users::State;
pub use access_core::wire::{Listed, NewUser, Token};
use fleet_client::Request;
use http::Method;
pub(crate) use login::enrol_in_place_of_keys;
pub use login::{enrol_again, log_in};
use machine_control::context::Context;
use machine_control::credential;
use machine_control::failure::{self, Failure};
use machine_types::MachineName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::connection::{self, Connection};
use crate::kv::Kv;
use crate::members::RequestError;
use crate::quorum::require_majority;
use crate::{cluster, joined, moved, roster};

/// The file in the cluster's directory that lists the ids of the users whom this workstation knows to be removed.
const REMOVED: &str = "removed-users.json";
/// The path that reports whether a manager has Kubernetes. Only managers whose release supports users answer it.
const HAS_KUBERNETES: &str = "/access/kubernetes";
/// The path on a manager's port below which users reach Kubernetes.
pub(crate) const KUBERNETES_PATH: &str = "/kubernetes";

/// Returns the role of the user whose login is stored in a cluster's directory, or `None` if the directory has the
/// cluster's own keys instead.
pub fn role(directory: &Path) -> Option<Role> {
    Some(credential::user(directory)?.role)
}

/// Returns the name of the user whose login is stored in a cluster's directory.
pub fn name(directory: &Path) -> Option<String> {
    Some(credential::user(directory)?.name)
}

/// Lists a cluster's users by name. It needs no quorum.
pub fn list(context: &Context, cluster: &MachineName) -> Result<Vec<Listed>, Failure> {
    let kv = managers(context, cluster)?;
    let exchanged = exchange_removals(context, cluster, &kv);
    let users = list_through(&kv)?;
    failure::warn(exchanged);
    Ok(users)
}

/// Lists the users that a manager of `kv` knows. Unlike [`list`], it changes nothing.
pub fn list_through(kv: &Kv) -> Result<Vec<Listed>, Failure> {
    call(kv, Request::get("/access/users"))
}

/// Limits a user who may deploy all stacks to `scope`. The user needs no new token.
pub fn limit(context: &Context, cluster: &MachineName, name: &str, scope: &Scope) -> Result<(), Failure> {
    let path = format!("/access/users/{name}/scope");
    let request = Request::new(Method::PUT, &path).with_body(json!(scope).to_string());
    managers(context, cluster)?.call_for_users(request).map(drop)
}

/// Adds a user and returns the login token. An existing user who has not logged in, or whose credential has expired, is
/// replaced.
pub fn add(context: &Context, cluster: &MachineName, user: &NewUser) -> Result<String, Failure> {
    user.check().map_err(|reason| Failure::new(reason).code(Failure::MISUSED))?;
    require_reachable(context, cluster)?;
    let record = cluster::load(context, cluster)?;
    let kv = managers(context, cluster)?;
    require_majority(context, &record)?;
    // Every manager must support users, because releases up to 0.4.0 can be made to show the join tokens to a read-only
    // user.
    for (manager, answer) in kv.get_from_each(HAS_KUBERNETES, |_| true) {
        answer.map_err(|reason| {
            Failure::new(format!("manager `{manager}` does not serve users: {reason}"))
                .hint(format!("if it runs an earlier release: `rmachine upgrade {manager}`"))
        })?;
    }
    if user.scope.is_some() {
        // A manager up to 0.5.0 would ignore the stacks, and add a user who may change all of them.
        for (manager, answer) in kv.get_from_each("/access/features", |_| true) {
            if !answer.is_ok_and(|it| {
                it.as_array().is_some_and(|it| it.contains(&json!(access_core::stacks::FEATURE)))
            }) {
                return Err(Failure::new(format!(
                    "manager `{manager}` does not know credentials with stacks"
                ))
                .hint(format!("if it runs an earlier release: `rmachine upgrade {manager}`")));
            }
        }
    }
    // Publish the list of machines now, because the user's login reads it.
    roster::sync_with(context, cluster, &Connection::open(context, cluster, connection::TIMEOUT)?)?;
    let token: String = call(&kv, post("/access/users", user))?;
    let mut token: Token = token.parse().map_err(Failure::new)?;
    token.cluster = cluster.to_string();
    token.managers = kv.fleet_endpoints().map(|(_, at)| at.to_owned()).collect();
    Ok(token.to_string())
}

/// Fails if no other workstation can reach the cluster, so that it cannot have users.
pub fn require_reachable(context: &Context, cluster: &MachineName) -> Result<(), Failure> {
    let record = cluster::load(context, cluster)?;
    if !record.is_bootstrapped() {
        return Ok(());
    }
    let hint = "a cluster of servers, real computers or a hypervisor's machines can have users";
    crate::routing::Network::of(&record).require_reachable(cluster).map_err(|failure| failure.hint(hint))
}

/// Revokes a user's access, and warns about the machines that have not confirmed the revocation.
pub fn remove(context: &Context, cluster: &MachineName, name: &str) -> Result<(), Failure> {
    access_core::wire::check_name(name).map_err(Failure::new)?;
    let record = cluster::load(context, cluster)?;
    let kv = managers(context, cluster)?;
    // Check the majority only after a failure. Checking first would delay the removal while a member is down.
    let confirmed: BTreeSet<String> =
        call(&kv, Request::new(Method::DELETE, &format!("/access/users/{name}")))
            .map_err(|failure| require_majority(context, &record).err().unwrap_or(failure))?;
    for (machine, member) in &record.members {
        if joined::fleet_id(context, machine, member).is_some_and(|id| !confirmed.contains(&id)) {
            eprintln!(
                "warning: `{machine}` has not confirmed the removal. It follows when it reaches the store; \
                 if it runs an earlier release, upgrade it"
            );
        }
    }
    failure::warn(crate::detached::machines(context, cluster).map(|former| {
        for name in former {
            eprintln!(
                "warning: the former member `{name}` keeps the user's access until it reaches the cluster"
            );
        }
    }));
    if self::name(&context.store.cluster(cluster)).as_deref() != Some(name) {
        failure::warn(exchange_removals(context, cluster, &kv));
    }
    Ok(())
}

/// Returns the audit log, the oldest entry first, with the names of machines where they are known.
pub fn audit(context: &Context, cluster: &MachineName) -> Result<Vec<Entry>, Failure> {
    let mut entries: Vec<Entry> = call(&managers(context, cluster)?, Request::get("/access/audit"))?;
    for (name, member) in &cluster::load(context, cluster)?.members {
        let id = joined::fleet_id(context, name, member);
        for entry in entries.iter_mut().filter(|entry| Some(&entry.machine) == id.as_ref()) {
            entry.machine = name.to_string();
        }
    }
    Ok(entries)
}

/// Adds an operation that rmachine performs over ssh to the audit log, if a manager answers.
pub fn note(context: &Context, cluster: &MachineName, action: &str) {
    let noted = answering(context, cluster).and_then(|kv| call::<Value>(&kv, post("/access/notes", &action)));
    if let Err(failure) = noted {
        tracing::debug!(why = failure.message, "not added to the audit log");
    }
}

/// Syncs the list of removed users, so that the cluster and this workstation know the same removals.
fn exchange_removals(context: &Context, cluster: &MachineName, kv: &Kv) -> Result<(), Failure> {
    let mut ids: BTreeSet<String> = call(kv, Request::get("/access/removed"))?;
    let known = remembered(context, cluster)?;
    if !known.is_subset(&ids) {
        call::<Value>(kv, post("/access/removed", &known))?;
    }
    if ids.is_subset(&known) {
        return Ok(());
    }
    ids.extend(known);
    let file = context.store.cluster(cluster).join(REMOVED);
    Ok(machine_store::write_atomic(&file, json!(ids).to_string().as_bytes(), 0o600)?)
}

/// Fails if this workstation has a login that the cluster refuses. Such a login looks like a cluster that is down,
/// because the store closes the connection, and only fleetd says why.
pub fn check_credential(context: &Context, cluster: &MachineName) -> Result<(), Failure> {
    if !crate::keys::is_login(&context.store.cluster(cluster)) {
        return Ok(());
    }
    let answer = Kv::of(context, cluster)?.call_fleet(Request::get("/discovery")).map(drop);
    if let Err(RequestError::Refused(reason) | RequestError::Forbidden(reason)) = answer {
        return Err(Failure::new(format!("cluster `{cluster}` refuses this workstation's login: {reason}"))
            .hint("ask an administrator for a new token, and run `rmachine cluster login`"));
    }
    Ok(())
}

/// Returns the ids of the users whom this workstation knows to be removed.
pub(crate) fn remembered(context: &Context, cluster: &MachineName) -> Result<BTreeSet<String>, Failure> {
    let file = context.store.cluster(cluster).join(REMOVED);
    if !machine_store::is_there(&file)? {
        return Ok(BTreeSet::new());
    }
    serde_json::from_slice(&machine_store::read(&file)?)
        .map_err(|error| Failure::because(format!("{} is damaged", file.display()), &error))
}

/// Returns the URL at which a user reaches Kubernetes, on the first manager that runs it.
pub(crate) fn kubernetes_url(context: &Context, cluster: &MachineName) -> Result<Option<String>, Failure> {
    let kv = Kv::of(context, cluster)?;
    let answers = kv.get_from_each(HAS_KUBERNETES, |_| true);
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        // Every request failed. Repeat the request through `fleet`, whose error gives the reason.
        kv.fleet(HAS_KUBERNETES)?;
    }
    let serving =
        kv.fleet_endpoints().find(|(name, _)| answers.contains(&((*name).clone(), Ok(Value::Bool(true)))));
    Ok(serving.map(|(_, at)| format!("https://{at}{KUBERNETES_PATH}")))
}

/// Renews a user's certificate if that is due. Failures are only logged, because the current certificate may still
/// work.
pub(crate) fn renew(directory: &Path, kv: &Kv) {
    if !credential::claim_renewal(directory) {
        return;
    }
    let grant = kv.post_to_fleet(credential::RENEW_PATH).and_then(decode);
    if let Err(failure) = grant.and_then(|grant| credential::store(directory, grant)) {
        tracing::debug!(why = failure.message, "credential not renewed");
    }
}

fn managers(context: &Context, cluster: &MachineName) -> Result<Kv, Failure> {
    cluster::load(context, cluster)?;
    moved::follow_cluster(context, cluster);
    answering(context, cluster)
}

/// Returns a client for only the machines that answer, so that a change does not wait for a machine that is down.
fn answering(context: &Context, cluster: &MachineName) -> Result<Kv, Failure> {
    let mut kv = Kv::of(context, cluster)?;
    let statuses = kv.statuses();
    if statuses.is_empty() {
        // Unlike the store, fleetd says why it refuses a credential.
        kv.fleet("/discovery")?;
    } else {
        kv.retain(|name| statuses.contains_key(name));
    }
    Ok(kv)
}

fn post(path: &str, body: &impl Serialize) -> Request {
    Request::new(Method::POST, path).with_body(json!(body).to_string())
}

fn call<T: DeserializeOwned>(kv: &Kv, request: Request) -> Result<T, Failure> {
    decode(kv.call_for_users(request)?)
}

fn decode<T: DeserializeOwned>(answer: Value) -> Result<T, Failure> {
    serde_json::from_value(answer)
        .map_err(|error| Failure::because("a manager's answer is not valid", &error))
}

//! Applies the users of a cluster file. A login token is issued only for a user who is missing from the cluster or
//! whose settings differ from the file, because someone has to pass each new token on to its user. A user whose
//! credential has expired does not count as missing.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;

use access_core::stacks::Scope;
use apply_core::file::User;
use apply_core::{Kind, Object};
use machine_cluster::cluster;
use machine_cluster::routing::Network;
use machine_cluster::users::{self, Listed, NewUser, Role, State};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use serde_json::json;

use super::Run;
use super::input::Input;
use super::objects::cluster_command;

pub(super) fn desired(input: &Input) -> Result<Vec<Object>, Failure> {
    let checked = |user: &User| {
        let role: Role = user.role.parse().expect("the parser admits only roles");
        let mut new = NewUser::new(&user.name, role);
        new.namespace.clone_from(&user.namespace);
        new.scope = scope(user).map_err(|problem| input.at(&user.at, Failure::new(problem)))?;
        new.check().map_err(|problem| input.at(&user.at, Failure::new(problem)))?;
        Ok(object(&user.name, role, user.is_ci, user.namespace.as_deref(), new.scope.as_ref()))
    };
    input.file.users.iter().flatten().map(checked).collect()
}

pub(super) fn observe(run: &Run<'_>) -> Result<Vec<Object>, Failure> {
    let listed = current(run.context, run.cluster)?;
    Ok(listed
        .iter()
        .map(|user| {
            object(&user.name, user.role, user.reusable, user.namespace.as_deref(), user.scope.as_ref())
        })
        .collect())
}

/// Returns the cluster's user records, one for each name. Duplicates are dropped, because after a restore the store may
/// also hold a user's record from a former CA.
pub(super) fn current(context: &Context, cluster: &MachineName) -> Result<Vec<Listed>, Failure> {
    let mut listed = users::list(context, cluster)?;
    listed.sort_by_key(|user| (user.name.clone(), has_ended(user)));
    listed.dedup_by_key(|user| user.name.clone());
    Ok(listed)
}

/// Returns a note for each user of the file who cannot log in.
pub(super) fn notes(run: &Run<'_>) -> Result<Vec<String>, Failure> {
    let Some(wanted) = &run.input.file.users else { return Ok(Vec::new()) };
    let mut listed = current(run.context, run.cluster)?;
    listed.retain(|user| has_ended(user) && wanted.iter().any(|it| it.name == user.name));
    let note = |Listed { name, state, .. }| {
        let command = format!("rmachine cluster user rm --cluster {} {name}", run.cluster);
        format!("the credential of {name} is {state}: after `{command}`, the next run prints a new token")
    };
    Ok(listed.into_iter().map(note).collect())
}

fn has_ended(user: &Listed) -> bool {
    matches!(user.state, State::Expired | State::FormerCa)
}

/// Adds a user of the file, and prints the login token unless a job's log would get it.
pub(super) fn store(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    if observe(run)?.iter().any(|user| user.name == name) {
        cluster_command(run, ["user", "rm", "--keep-rules", name])?;
    }
    let user = find(run, name);
    let mut words = vec!["user", "add", name, "--role", user.role];
    words.extend(user.is_ci.then_some("--ci"));
    words.extend(is_logged_by_job().then_some("--withhold-token"));
    if let Some(namespace) = &user.namespace {
        words.extend(["--namespace", namespace.as_str()]);
    }
    for (flag, values) in [("--stack", &user.stacks), ("--port", &user.ports), ("--use", &user.uses)] {
        words.extend(values.iter().flat_map(|value| [flag, value.as_str()]));
    }
    cluster_command(run, words)
}

/// Returns whether the output may go to the log of a CI job. A terminal does not rule that out, since some services give
/// their jobs one. A script that redirects the output to a file of its own still gets the token.
fn is_logged_by_job() -> bool {
    let is_job =
        ["CI", "RMACHINE_TOKEN"].iter().any(|name| std::env::var_os(name).is_some_and(|it| !it.is_empty()));
    let file = |path| fs::metadata(path).ok().filter(Metadata::is_file).map(|it| (it.dev(), it.ino()));
    let output = file("/dev/stdout");
    is_job && (output.is_none() || output == file("/dev/stderr"))
}

pub(super) fn remove(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    cluster_command(run, ["user", "rm", name])
}

/// Fails unless a user could reach the cluster. `planned` is the network of the plan's new machines, if it has any.
pub(super) fn check_network(run: &Run<'_>, name: &str, planned: Option<Network>) -> Result<(), Failure> {
    let present = cluster::find(run.context, run.cluster)?.map(|record| Network::of(&record));
    let Some(network) = planned.or(present) else { return Ok(()) };
    network.require_reachable(run.cluster).map_err(|failure| {
        run.input.at(&find(run, name).at, failure.within("it cannot have users").hint("leave out `users`"))
    })
}

pub(super) fn refuse_own(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    if users::name(&run.context.store.cluster(run.cluster)).as_deref() == Some(name) {
        return Err(Failure::new(format!("the plan would end the access of `{name}`, with which it runs"))
            .hint("keep that user as it is, or let another administrator apply the file"));
    }
    Ok(())
}

fn scope(user: &User) -> Result<Option<Scope>, String> {
    let mut scope = Scope::default();
    scope.stacks.extend(user.stacks.iter().cloned());
    scope.ports = user.ports.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    scope.uses = user.uses.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    Ok((scope != Scope::default()).then_some(scope))
}

/// Returns the keys of a user's entry that grant a scope. `stacks` is never left out, since that would grant all stacks.
pub(super) fn scope_keys(scope: &Scope) -> Vec<String> {
    let mut keys = vec![format!("stacks: {}", json!(scope.stacks))];
    keys.extend((!scope.ports.is_empty()).then(|| format!("ports: {}", json!(scope.ports))));
    keys.extend((!scope.uses.is_empty()).then(|| format!("use: {}", json!(scope.uses))));
    keys
}

fn object(name: &str, role: Role, is_ci: bool, namespace: Option<&str>, scope: Option<&Scope>) -> Object {
    let scope = scope.map(|scope| format!(" {scope}")).unwrap_or_default();
    Object::new(Kind::User, name, format!("{role} {is_ci} {}{scope}", namespace.unwrap_or(name)))
}

fn find<'a>(run: &Run<'a>, name: &str) -> &'a User {
    run.input
        .file
        .users
        .iter()
        .flatten()
        .find(|user| user.name == name)
        .expect("only the file's users are added")
}

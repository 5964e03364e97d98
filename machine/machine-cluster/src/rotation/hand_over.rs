//! `rmachine cluster hand-over`: makes a cluster's creator an ordinary administrator, whom `cluster user rm` can remove.
//!
//! The CA's key moves into a recovery key, and the machines stop accepting this storage path's own keys. Unlike a
//! rotation, this leaves every other credential valid. It cannot reach copies of the storage path.

use std::path::Path;

use machine_control::confirm::{self, Answer};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, locked};
use machine_control::progress::Printer;
use machine_control::ssh::shell;
use machine_types::MachineName;
use serde::{Deserialize, Serialize};

use super::authorized_keys::{self, is_of_user};
use super::ssh::{LOGIN_TIMEOUT, config_directories, discard_keys_of_configs};
use crate::kv::eventually;
use crate::leave::remove_file;
use crate::roster::records::public_login_key;
use crate::roster::{self, Change};
use crate::users::{self, NewUser, State, recovery_key};
use crate::{cluster, keys, kubernetes, quorum, turn};

/// The file in the cluster's directory that exists until the hand-over is finished.
const FILE: &str = "hand-over.json";

/// What the storage path had when the hand-over began.
#[derive(Serialize, Deserialize)]
struct Begun {
    user: String,
    /// Its public login keys.
    login_keys: Vec<String>,
    /// The machines whose engines trust its CA.
    engines: Vec<MachineName>,
}

/// Exchanges this storage path's own keys for a login as the new administrator `user`, and saves the cluster's recovery
/// key in `file`. Repeating it finishes an interrupted hand-over.
pub fn hand_over(
    context: &Context,
    name: &MachineName,
    user: &NewUser,
    file: &Path,
    answer: Answer,
) -> Result<(), Failure> {
    cluster::load(context, name)?;
    let directory = context.store.cluster(name);
    let _turn = turn::take(context, name, "cluster hand-over")?;
    let begun = match std::fs::read(directory.join(FILE)) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
            Failure::because(format!("{FILE} in {} is damaged", directory.display()), &error)
        })?,
        Err(_) => begin(context, name, user, file, answer)?,
    };
    if begun.user != user.name {
        return Err(Failure::new(format!("this storage path has begun a hand-over to `{}`", begun.user))
            .hint("repeat the command with that name"));
    }
    let finish = || {
        if directory.join("ca-key.pem").exists() {
            exchange_credential(context, name, user, file)?;
        }
        close_machines(context, name, &begun)?;
        remove_file(directory.join(FILE))
    };
    finish()
        .map_err(|failure| failure.within("the hand-over is unfinished, and the same command continues it"))
}

/// Checks that the hand-over can finish, asks, and notes what it must take back.
fn begin(
    context: &Context,
    name: &MachineName,
    user: &NewUser,
    file: &Path,
    answer: Answer,
) -> Result<Begun, Failure> {
    let directory = context.store.cluster(name);
    if let Some(own) = users::name(&directory) {
        return Err(Failure::new(format!(
            "this storage path is logged in to cluster `{name}` as `{own}` already"
        )));
    }
    user.check().map_err(|reason| Failure::new(reason).code(Failure::MISUSED))?;
    if file
        .canonicalize()
        .or_else(|_| std::path::absolute(file))
        .is_ok_and(|it| it.starts_with(context.store.root()))
    {
        return Err(
            Failure::new("the recovery key must not stay in the storage path").hint("choose another place")
        );
    }
    quorum::require_majority(context, &cluster::load(context, name)?)?;
    if users::list(context, name)?.iter().any(|it| it.name == user.name) {
        return Err(Failure::new(format!("cluster `{name}` has a user `{}` already", user.name))
            .hint("choose another name"));
    }
    let machines = remote_machines(context, name)?;
    for machine in &machines {
        let name = &machine.record.name;
        shell(machine).map_err(|failure| {
            failure
                .within(&format!("`{name}` would keep accepting this storage path's keys"))
                .hint(format!("start it; if it is lost: `rmachine rm {name}`"))
        })?;
    }
    let question = Failure::new(format!(
        "after the hand-over, only {} has the keys of cluster `{name}`; its machines refuse the ssh keys with which they \
         were created, also one of your own, and Docker clients need `rmachine use` again",
        file.display()
    ));
    confirm::or_refuse(answer, question.hint("to go ahead, add -f"))?;
    recovery_key::save(context, name, file)?;
    let directories = machines.iter().map(|it| it.place.dir.clone()).chain(config_directories(&directory));
    let own = machines.iter().filter(|it| !it.driver.has_own_engine());
    let begun = Begun {
        user: user.name.clone(),
        login_keys: directories.filter_map(|it| public_login_key(&it)).collect(),
        engines: own.map(|it| it.record.name.clone()).collect(),
    };
    machine_store::write_atomic(
        &directory.join(FILE),
        serde_json::json!(begun).to_string().as_bytes(),
        0o600,
    )?;
    tracing::debug!(target: "step", "hand-over begun");
    Ok(begun)
}

/// Returns the members, except local machines, which need their keys for as long as this workstation runs them.
fn remote_machines(context: &Context, name: &MachineName) -> Result<Vec<Machine>, Failure> {
    let mut machines = cluster::all_machines(context, name)?;
    machines.retain(|machine| machine.kind.hypervisor().is_none());
    Ok(machines)
}

fn exchange_credential(
    context: &Context,
    name: &MachineName,
    user: &NewUser,
    file: &Path,
) -> Result<(), Failure> {
    let directory = context.store.cluster(name);
    // The CA's key is deleted only while the file has it.
    recovery_key::save(context, name, file)?;
    if !keys::is_login(&directory) {
        // An interrupted login has used up its token.
        if users::list(context, name)?.iter().any(|it| it.name == user.name && it.state == State::Active) {
            users::remove(context, name, &user.name)?;
        }
        let token = users::add(context, name, user)?.parse().map_err(Failure::new)?;
        users::enrol_in_place_of_keys(context, name, &token)?;
    }
    Printer::new(name).step(&format!("this workstation is logged in as `{}`", user.name));
    kubernetes::forget(context, name);
    discard_keys_of_configs(&directory)?;
    remove_file(directory.join("ca-key.pem"))
}

/// Makes the machines refuse the storage path's own keys. They are reached with the user's credential by then, so an
/// old key is removed only after a login without it has worked.
fn close_machines(context: &Context, name: &MachineName, begun: &Begun) -> Result<(), Failure> {
    for machine in remote_machines(context, name)?.iter().filter(|it| begun.engines.contains(&it.record.name))
    {
        roster::request(context, machine, Change::Disowning)?;
    }
    roster::update(context, name)?;
    for Machine { record, .. } in remote_machines(context, name)? {
        context.cancel().check()?;
        let (machine, _lock) = locked(context, &record.name)?;
        if !machine.driver.has_own_engine() {
            return Err(Failure::new(format!("another command is using `{}`", record.name)));
        }
        let is_old = |line: &String| {
            let has = |key: &String| key.split(' ').nth(1).is_some_and(|data| line.contains(data));
            !is_of_user(line) && begun.login_keys.iter().any(has)
        };
        let session = eventually(context, LOGIN_TIMEOUT, || shell(&machine))?;
        authorized_keys::edit(&session, |lines| {
            lines.iter().filter(|line| !is_old(line)).cloned().collect()
        })?;
        if begun.engines.contains(&record.name) {
            super::engines::close_port(&machine)?;
        }
        Printer::new(&record.name).step("accepts only the keys of the cluster's users");
    }
    Ok(())
}

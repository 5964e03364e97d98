//! `rmachine cluster rotate`: replaces every key of a cluster that a storage path has held.
//!
//! | step | replaces |
//! | --- | --- |
//! | `ssh` | login keys, the installer's key, and host keys that a workstation created |
//! | `engines` | the CA that port 2376 trusts |
//! | `root` | the cluster's CA, and with it the join tokens and all certificates |
//! | `secrets` | the key of the swarm's secrets |
//! | `kubernetes` | its CAs, its service accounts' key and the key of its Secrets |
//!
//! Most of these keys give root access, and with it access to all other keys. A storage path with old keys even
//! regains access automatically. While its ssh key works, it fetches a new CA over ssh. While its certificate works, it
//! authorises its ssh key again. The old ssh keys are therefore removed both before and after the cluster's CA changes.

pub(crate) mod authorized_keys;
mod bucket;
mod engines;
pub mod exposed;
mod hand_over;
mod journal;
mod kubernetes;
mod root;
mod secrets;
mod ssh;

use std::time::Duration;

pub use hand_over::hand_over;
use journal::Journal;
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::{Machine, locked};
use machine_control::planner::{Consent, Plan};
use machine_control::progress::Printer;
use machine_control::ssh::{regain_access, shell};
use machine_provision::Shell;
use machine_types::MachineName;
use swarm_node::cluster::Cluster as Swarm;

use crate::applications::{Applications, State};
use crate::connection::{Connection, TIMEOUT};
use crate::kv::eventually;
use crate::roster::{self, Change, records};
use crate::unfinished::{Command, Note};
use crate::{cluster, detached, joined, keys, moved, quorum, turn};

const MEMBERS_TIMEOUT: Duration = Duration::from_secs(10);
/// The journal's value for the fingerprint of the CA under which the rotation began.
const BEGUN_UNDER: &str = "begun-under";

struct Rotation<'a> {
    context: &'a Context,
    cluster: &'a MachineName,
    journal: Journal,
    printer: Printer,
    /// How long to wait for the machines to apply one step.
    limit: Duration,
    /// The public key for which uploads are to be encrypted.
    recipient: Option<&'a str>,
}

/// Begins a rotation, or continues the one that this storage path has begun. All machines must run.
pub fn rotate(
    context: &Context,
    cluster: &MachineName,
    answer: Answer,
    limit: Duration,
) -> Result<(), Failure> {
    rotate_with(context, cluster, answer.into(), limit, None)
}

/// Rotates as [`rotate`] does, or only prints the plan. `recipient` is a new public key for uploaded backups.
pub fn rotate_with(
    context: &Context,
    cluster: &MachineName,
    consent: Consent,
    limit: Duration,
    recipient: Option<&str>,
) -> Result<(), Failure> {
    cluster::load(context, cluster)?;
    moved::follow_cluster(context, cluster);
    let _turn = if consent.is_dry_run { None } else { Some(turn::take(context, cluster, "cluster rotate")?) };
    let _queue = context.store.lock_joins(cluster, MEMBERS_TIMEOUT, &|| false)?;
    joined::refresh_cluster(context, cluster, MEMBERS_TIMEOUT);
    let rotation = Rotation {
        context,
        cluster,
        journal: Journal::of(context, cluster),
        printer: Printer::new(cluster),
        limit,
        recipient,
    };
    if rotation.journal.exists() && !is_unfinished(context, cluster) {
        eprintln!(
            "note: the cluster has got another CA since this workstation began a rotation, so that one is void"
        );
        rotation.journal.remove()?;
    }
    bucket::check(&rotation)?;
    // The journal of release 0.5.0 does not say under which CA it was begun until it replaces that CA.
    let is_begun = !known_cas(&rotation.journal).is_empty();
    let mut plan = Plan::default();
    plan.step(format!(
        "About to replace the keys of cluster `{cluster}`; its engines restart, and containers keep running"
    ));
    if !is_begun {
        let losses = rotation.check().map_err(|failure| failure.within("no key was replaced"))?;
        let question = Failure::new(format!(
            "replacing all keys of cluster `{cluster}` locks out {}",
            losses.join("; ")
        ));
        plan.risk(question.hint(format!("to go ahead: `rmachine cluster rotate --cluster {cluster} -f`")));
    }
    if plan.approve(consent)?.is_none() {
        return Ok(());
    }
    if is_begun {
        rotation.printer.step("continuing its rotation");
    }
    rotation.run().map_err(|failure| {
        let again = format!("`rmachine cluster rotate --cluster {cluster}` continues from here");
        let hint = if failure.hint.is_empty() { again } else { format!("{}\nhint: {again}", failure.hint) };
        failure.within(&format!("the rotation of cluster `{cluster}` is unfinished")).hint(hint)
    })
}

/// Returns whether this storage path has begun a rotation and not finished it. A rotation no longer counts once the
/// storage path has a CA that the rotation neither began with nor created.
pub fn is_unfinished(context: &Context, cluster: &MachineName) -> bool {
    let journal = Journal::of(context, cluster);
    let known = known_cas(&journal);
    let is_void = keys::ca_fingerprint(&context.store.cluster(cluster))
        .is_some_and(|own| !known.is_empty() && !known.contains(&own));
    journal.exists() && !is_void
}

/// Returns the fingerprints of the CAs that a rotation began with and has created.
fn known_cas(journal: &Journal) -> Vec<String> {
    journal.get(BEGUN_UNDER).into_iter().chain(root::fingerprints(journal)).collect()
}

impl Rotation<'_> {
    /// Fails if a rotation would be unable to finish. Otherwise returns descriptions of the users and clients that will
    /// need new credentials.
    fn check(&self) -> Result<Vec<String>, Failure> {
        let record = cluster::load(self.context, self.cluster)?;
        let observation = quorum::require_majority(self.context, &record)?;
        self.check_former_members()?;
        let mut losses = vec![
            "all other workstations and users (CI jobs too), Prometheus, and the holders of join tokens or a recovery key"
                .to_owned(),
        ];
        for name in record.members.keys() {
            let shell = self.log_in(name).map_err(|failure| {
                failure
                    .within(&format!("`{name}` would keep the old keys"))
                    .hint(format!("start it; if it is lost: `rmachine rm {name}`"))
                    .code(Failure::CHECK_FAILED)
            })?;
            kubernetes::check(name, &shell)?;
        }
        engines::check(self)?;
        losses.push("an ssh key of your own that `create` was given, and open ssh sessions".into());
        if let Some((member, _)) = observation.newest() {
            let mut applications = Applications::new(self.context, self.cluster, member).list()?;
            applications.retain(|(_, state)| matches!(state, State::Valid | State::Expiring));
            losses.extend(
                applications
                    .iter()
                    .map(|(it, _)| format!("application `{}` until it gets a new certificate", it.name)),
            );
            losses.dedup();
        }
        Ok(losses)
    }

    /// Fails while the cluster lists former members. One that joined after the rotation would bring the old keys back.
    fn check_former_members(&self) -> Result<(), Failure> {
        let cluster = self.cluster;
        let former = detached::machines(self.context, cluster)?;
        let names = Vec::from_iter(former.iter().map(MachineName::as_str)).join(" ");
        if names.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format!("former members would keep the old keys: {names}"))
            .hint(format!(
                "first add them again with `rmachine cluster join --cluster {cluster} {names}`, or delete them with `rmachine rm {names}`"
            ))
            .code(Failure::CHECK_FAILED))
    }

    /// Opens a shell on a member, also if a colleague's unfinished rotation has removed this workstation's ssh key.
    fn log_in(&self, name: &MachineName) -> Result<Shell, Failure> {
        let machine = Machine::load(self.context, name)?;
        shell(&machine).or_else(|failure| {
            if !matches!(Command::Rotate.note(self.context, self.cluster), Ok(Some(_))) {
                return Err(failure);
            }
            let member = self.entry(&machine)?.membership(self.cluster);
            // The colleague's last step may have been to restart the engine.
            eventually(self.context, ssh::LOGIN_TIMEOUT, || regain_access(&machine, member.clone()))?;
            shell(&machine)
        })
    }

    fn run(&self) -> Result<(), Failure> {
        if known_cas(&self.journal).is_empty() {
            self.journal
                .value(BEGUN_UNDER, || bucket::note_keys(self).and_then(|()| self.note_in_store()))?;
        }
        // An upload holds the CA's key, so the old recipient should get none of the new CA.
        if root::fingerprints(&self.journal).next().is_none() {
            bucket::replace_recipient(self)?;
        }
        let old_keys: Vec<String> = self.journal.value("old-login-keys", || ssh::held_keys(self))?;
        self.journal.once("boot-keys", || ssh::discard_boot_keys(self))?;
        self.on_each("host-key", |machine| ssh::replace_host_key(self, machine))?;
        self.on_each("login-key", |machine| ssh::replace_login_key(self, machine, &old_keys))?;
        self.journal.once("engines-ca", || engines::replace_authority(self))?;
        self.on_each("engine", |machine| engines::replace_keys(self, machine))?;
        self.journal.once("root", || root::replace(self))?;
        self.journal.once("note-again", || self.note_in_store().map(drop))?;
        self.on_each("ssh-again", |machine| ssh::finish(self, machine, &old_keys))?;
        let ca = root::new_authority(&self.journal)?;
        let has_new_key = secrets::replace(self, &ca)?;
        self.journal.once("kubernetes", || kubernetes::replace(self))?;
        let is_complete = has_new_key && !kubernetes::has_kept_key(&self.journal);
        bucket::replace_recipient(self)?;
        secrets::finish(self, &ca)?;
        self.in_store(async |store| store.note_rotation(&ca.pair().cert, is_complete).await)?;
        Command::Rotate.set(self.context, self.cluster, None)?;
        self.journal.remove()?;
        bucket::advise(self);
        // End the open ssh sessions last, because this command may itself be running in one.
        for machine in self.machines()? {
            let context = format!("open ssh connections to `{}` stay until it restarts", machine.record.name);
            failure::warn(ssh::end_sessions(self, &machine).map_err(|failure| failure.within(&context)));
        }
        self.printer.step(if is_complete {
            "all its keys are replaced"
        } else {
            "its other keys are replaced"
        });
        Ok(())
    }

    /// Performs work in the store, and repeats it for a while if it fails.
    fn in_store<T>(&self, work: impl AsyncFn(Swarm) -> anyhow::Result<T>) -> Result<T, Failure> {
        eventually(self.context, TIMEOUT * 3, || {
            Connection::open(self.context, self.cluster, TIMEOUT)?.membership(async |store| work(store).await)
        })
    }

    /// Tells the holders of the present CA's certificates that a rotation is unfinished. Returns that CA's fingerprint.
    fn note_in_store(&self) -> Result<Option<String>, Failure> {
        let note =
            Note { ca: keys::ca_fingerprint(&self.context.store.cluster(self.cluster)), ..Note::default() };
        Command::Rotate.set(self.context, self.cluster, Some(&note))?;
        Ok(note.ca)
    }

    fn machines(&self) -> Result<Vec<Machine>, Failure> {
        let names = cluster::load(self.context, self.cluster)?.members.into_keys();
        names.map(|name| Machine::load(self.context, &name)).collect()
    }

    fn entry(&self, machine: &Machine) -> Result<records::Entry, Failure> {
        let name = &machine.record.name;
        let record = cluster::load(self.context, self.cluster)?;
        let entry = record.members.get(name).and_then(|member| records::describe(machine, member));
        entry.ok_or_else(|| Failure::new(format!("the cluster does not list `{name}`")))
    }

    /// Runs a step on one machine at a time, since a step may restart its engine.
    fn on_each(&self, step: &str, work: impl Fn(&mut Machine) -> Result<(), Failure>) -> Result<(), Failure> {
        for Machine { record, .. } in self.machines()? {
            self.context.cancel().check()?;
            self.journal.once(&format!("{step}-{}", record.id), || {
                let (mut machine, _lock) = locked(self.context, &record.name)?;
                work(&mut machine)
                    .map_err(|failure| failure.within(&format!("machine `{}`", record.name)))?;
                roster::request(self.context, &machine, Change::Entry)
            })?;
        }
        Ok(())
    }
}

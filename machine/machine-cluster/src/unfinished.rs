//! Notes in the store of commands that a workstation has begun and must finish itself, because they need its keys or
//! its providers' passwords. Every administrator sees such a note in `status`, and can finish the command.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use swarm_node::restore::keys::UNFINISHED;
use uuid::Uuid;

use crate::connection::{Connection, TIMEOUT};
use crate::kv::{Kv, eventually};
use crate::{keys, rotation};

/// How long a change of a note waits for the store, which may be electing a leader.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A command that leaves a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Recover,
    Restore,
    Rotate,
    Upgrade,
}

/// What another workstation must know to finish a command.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Note {
    /// The command's arguments after the cluster's name.
    pub(crate) arguments: String,
    /// The machines that a recovery has removed from the store.
    pub(crate) machines: Vec<Uuid>,
    /// Whether a recovered store has users or applications, whose revocations its manager may have missed.
    pub(crate) has_credentials: bool,
    /// The fingerprint of the CA whose holders the note concerns. Under another CA, the note is void.
    pub(crate) ca: Option<String>,
}

impl Note {
    pub(crate) fn text(&self) -> String {
        serde_json::to_string(self).expect("a note is plain JSON")
    }
}

impl Command {
    const ALL: [Self; 4] = [Self::Recover, Self::Restore, Self::Rotate, Self::Upgrade];

    pub(crate) fn key(self) -> String {
        let name = match self {
            Self::Recover => "recover",
            Self::Restore => "restore",
            Self::Rotate => "rotate",
            Self::Upgrade => "upgrade",
        };
        format!("{UNFINISHED}{name}")
    }

    /// Returns this command's note, if it is unfinished.
    pub(crate) fn note(self, context: &Context, cluster: &MachineName) -> Result<Option<Note>, Failure> {
        let mut kv = Kv::of(context, cluster)?;
        let statuses = kv.statuses();
        kv.retain(|machine| statuses.get(machine).is_some_and(|status| status.leader != 0));
        let notes = read(context, cluster, &kv)?;
        Ok(notes.into_iter().find(|(command, _)| *command == self).map(|(_, note)| note))
    }

    /// Notes that this command is unfinished, or with `None`, that it has finished.
    pub(crate) fn set(
        self,
        context: &Context,
        cluster: &MachineName,
        note: Option<&Note>,
    ) -> Result<(), Failure> {
        eventually(context, WRITE_TIMEOUT, || {
            Connection::open(context, cluster, TIMEOUT)?.call(async |client| match note {
                Some(note) => client.put(self.key(), note.text()).await,
                None => client.delete(self.key()).await,
            })
        })?;
        tracing::debug!(target: "step", command = ?self, is_finished = note.is_none(), "note changed");
        Ok(())
    }

    fn problem(self, cluster: &MachineName, note: &Note) -> String {
        match self {
            Self::Recover => format!(
                "a recovery has not released the former managers yet: `rmachine cluster recover --cluster {cluster}` finishes it"
            ),
            Self::Restore => format!(
                "a restore has not set up the backup's Kubernetes yet: `rmachine cluster restore --cluster {cluster} {}` finishes it",
                note.arguments.replace(char::is_control, " ")
            ),
            Self::Rotate => {
                format!(
                    "some of its old keys may still work: `rmachine cluster rotate --cluster {cluster}` continues"
                )
            }
            Self::Upgrade => format!(
                "a workstation has not finished an upgrade: `rmachine upgrade {}` with the same flags finishes it, and \
                 `rmachine upgrade --cancel --cluster {cluster}` drops it",
                note.arguments.replace(char::is_control, " ")
            ),
        }
    }
}

/// Notes that this workstation itself upgrades these machines, or with `is_done`, that it no longer does. Other machines
/// in the note stay there, unless they have left the cluster.
pub fn note_upgrade(
    context: &Context,
    cluster: &MachineName,
    machines: &[MachineName],
    is_done: bool,
) -> Result<(), Failure> {
    let before = Command::Upgrade.note(context, cluster)?.unwrap_or_default().arguments;
    let record = crate::cluster::load(context, cluster)?;
    let is_left = |name: &&MachineName| {
        if machines.contains(name) { !is_done } else { before.split(' ').any(|it| it == name.as_str()) }
    };
    let arguments = Vec::from_iter(record.members.keys().filter(is_left).map(MachineName::as_str)).join(" ");
    if arguments == before {
        return Ok(());
    }
    let note = (!arguments.is_empty()).then(|| Note { arguments, ..Note::default() });
    Command::Upgrade.set(context, cluster, note.as_ref())
}

/// Drops the note of an upgrade that a workstation has not finished.
pub fn forget_upgrade(context: &Context, cluster: &MachineName) -> Result<(), Failure> {
    Command::Upgrade.set(context, cluster, None)
}

/// Describes each unfinished command of a cluster, with the command that finishes it. If no member of `kv`
/// answers, only this workstation's own rotation is known.
pub fn problems(context: &Context, cluster: &MachineName, kv: &Kv) -> Vec<String> {
    let mut notes = read(context, cluster, kv).unwrap_or_default();
    if rotation::is_unfinished(context, cluster)
        && notes.iter().all(|(command, _)| *command != Command::Rotate)
    {
        notes.push((Command::Rotate, Note::default()));
    }
    notes.iter().map(|(command, note)| command.problem(cluster, note)).collect()
}

fn read(context: &Context, cluster: &MachineName, kv: &Kv) -> Result<Vec<(Command, Note)>, Failure> {
    let values = kv.get_prefix(UNFINISHED)?;
    let own_ca = keys::ca_fingerprint(&context.store.cluster(cluster));
    let with_note = |command: Command| {
        let note: Note = serde_json::from_slice(values.get(command.key().as_bytes())?).unwrap_or_default();
        (note.ca.is_none() || note.ca == own_ca).then_some((command, note))
    };
    Ok(Command::ALL.into_iter().filter_map(with_note).collect())
}

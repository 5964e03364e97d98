//! A cluster's volumes, as the workstation sees and changes them. The managers store and perform every operation, so a
//! command only requests one and then watches it.

pub(crate) mod after_loss;
pub(crate) mod backup;
pub(crate) mod departure;
pub(crate) mod history;
pub(crate) mod lost;
pub(crate) mod select;
pub(crate) mod watch;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use http::Method;
use machine_cluster::kv::{Kv, eventually};
use machine_cluster::{cluster, joined, users};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::tasks::try_each;
use machine_types::MachineName;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swarm_api::Timestamp;
use swarm_api::volumes::{Backup, Condition, MoveRequest, RestoreRequest, SavedVolume, Volume, VolumeStatus};
use volume_health::Listing;

use crate::manager::Manager;

const READ_TIMEOUT: Duration = Duration::from_secs(10);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of a request for which a manager reads the bucket.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout of a request for which a manager reads all directories of a backup.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a restored store may take to give up the machines of its backup.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A client for the volumes of one cluster.
pub(crate) struct Volumes<'a> {
    pub(crate) context: &'a Context,
    pub(crate) cluster: MachineName,
    kv: Kv,
}

impl<'a> Volumes<'a> {
    /// Connects to the managers that know a leader. Returns `None` if there is no such manager.
    pub(crate) fn if_serving(context: &'a Context, cluster: &MachineName) -> Result<Option<Self>, Failure> {
        let mut kv = Kv::of(context, cluster)?;
        let statuses = kv.statuses();
        kv.retain(|machine| statuses.get(machine).is_some_and(|status| status.leader != 0));
        let is_serving = kv.endpoints().next().is_some();
        Ok(is_serving.then(|| Self { context, cluster: cluster.clone(), kv }))
    }

    /// Connects to the managers, and fails if the cluster has no quorum.
    pub(crate) fn of(context: &'a Context, cluster: &MachineName) -> Result<Self, Failure> {
        if let Some(volumes) = Self::if_serving(context, cluster)? {
            return Ok(volumes);
        }
        users::check_credential(context, cluster)?;
        Err(Failure::new(format!("no manager of cluster `{cluster}` can take the request"))
            .hint(format!("see `rmachine status --cluster {cluster}`")))
    }

    /// Lists the volumes. Returns `None` if the managers are too old to keep records of them.
    pub(crate) fn list_if_supported(&self) -> Result<Option<Listing>, Failure> {
        list(&self.kv)
    }

    pub(crate) fn list(&self) -> Result<Listing, Failure> {
        self.list_if_supported()?.ok_or_else(|| self.too_old())
    }

    /// Lists the volumes once a restored store has noticed which of their machines are gone.
    pub(crate) fn list_after_restore(&self) -> Result<Listing, Failure> {
        let machines = self.machines()?;
        let is_expected_in_vain = |status: &&VolumeStatus| {
            status.condition != Condition::MachineRemoved
                && !machines.iter().any(|(_, id)| is_same_machine(id, &status.volume.machine))
        };
        eventually(self.context, SETTLE_TIMEOUT, || {
            let listing = self.list()?;
            match listing.volumes.iter().find(is_expected_in_vain) {
                Some(status) => Err(Failure::new(format!(
                    "the cluster still expects its former machine {}",
                    status.volume.hostname
                ))),
                None => Ok(listing),
            }
        })
    }

    /// Returns the volume with this id, if it has a record.
    pub(crate) fn find(&self, id: &str) -> Result<Option<VolumeStatus>, Failure> {
        Ok(self.list()?.volumes.into_iter().find(|status| status.volume.id == id))
    }

    /// Has the engines measure these volumes, and returns the sizes by id. A machine that does not answer only causes a
    /// warning.
    pub(crate) fn sizes(&self, volumes: &[VolumeStatus]) -> Result<BTreeMap<String, u64>, Failure> {
        let context = self.context;
        let sizes = Mutex::new(BTreeMap::new());
        try_each(&self.machines()?, |(name, id)| {
            let is_here = |status: &&VolumeStatus| {
                status.condition == Condition::Available && is_same_machine(&status.volume.machine, id)
            };
            let here = Vec::from_iter(volumes.iter().filter(is_here).map(|status| &status.volume));
            if here.is_empty() {
                return Ok(());
            }
            match Machine::load(context, name).and_then(Manager::at).and_then(|engine| engine.volume_sizes())
            {
                Ok(by_name) => {
                    let known = here
                        .iter()
                        .filter_map(|volume| Some((volume.id.clone(), *by_name.get(&volume.name)?)));
                    sizes.lock().unwrap_or_else(PoisonError::into_inner).extend(known);
                }
                Err(failure) => eprintln!("warning: the sizes on `{name}` are unknown: {}", failure.message),
            }
            Ok(())
        })?;
        Ok(sizes.into_inner().unwrap_or_else(PoisonError::into_inner))
    }

    /// Starts a move, and returns the volumes that take part. If `to` is empty, a manager chooses the machine.
    pub(crate) fn start_move(&self, id: &str, to: &str) -> Result<Vec<Volume>, Failure> {
        let mut request = MoveRequest::default();
        to.clone_into(&mut request.to);
        self.change(Method::POST, &format!("/volumes/{id}/move"), &json!(request))
    }

    /// Continues a replicated volume with its copy on this machine, although it may be stale.
    pub(crate) fn promote(&self, id: &str, machine: &str) -> Result<(), Failure> {
        let path = format!("/volumes/{id}/promote");
        self.change::<Value>(Method::POST, &path, &json!({ "to": machine })).map(drop)
    }

    /// Starts a restore, and returns the volumes that it fills.
    pub(crate) fn start_restore(&self, id: &str, request: &RestoreRequest) -> Result<Vec<Volume>, Failure> {
        self.change(Method::POST, &format!("/volumes/{id}/restore"), &json!(request))
    }

    /// Requests a backup, and returns the time of the request on the cluster's clock.
    pub(crate) fn start_backup(&self, id: &str) -> Result<Timestamp, Failure> {
        let answer: Value =
            self.call(Method::POST, &format!("/volumes/{id}/backup"), &json!({}), CHANGE_TIMEOUT)?;
        decode(answer["time"].clone())
    }

    pub(crate) fn cancel_transfer(&self, id: &str) -> Result<(), Failure> {
        self.call::<Value>(Method::DELETE, &format!("/volumes/{id}/transfer"), &Value::Null, CHANGE_TIMEOUT)
            .map(drop)
    }

    /// Removes a volume's record, so that its services start on a new, empty volume.
    pub(crate) fn forget(&self, id: &str) -> Result<(), Failure> {
        self.change::<Value>(Method::DELETE, &format!("/volumes/{id}"), &Value::Null).map(drop)
    }

    /// Returns the backups of a volume, the oldest first.
    pub(crate) fn backups(&self, id: &str) -> Result<Vec<Backup>, Failure> {
        self.call(Method::GET, &format!("/volumes/{id}/backups"), &Value::Null, BUCKET_TIMEOUT)
    }

    /// Returns the newest backup of a volume. Fails if its directories cannot be read, or if the bucket has lost data.
    pub(crate) fn checked_backup(&self, id: &str) -> Result<Option<Backup>, Failure> {
        self.call(Method::GET, &format!("/volumes/{id}/checked-backup"), &Value::Null, CHECK_TIMEOUT)
    }

    /// Returns every volume that has a backup in the cluster's bucket.
    pub(crate) fn saved(&self) -> Result<Vec<SavedVolume>, Failure> {
        self.call(Method::GET, "/volume-backups", &Value::Null, BUCKET_TIMEOUT)
    }

    /// Gives the cluster the password of backups that another cluster took. `decrypt` gets the encrypted password.
    pub(crate) fn unlock(
        &self,
        id: &str,
        decrypt: impl FnOnce(&str) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let path = format!("/volumes/{id}/backup-password");
        let answer: Value = self.call(Method::GET, &path, &Value::Null, BUCKET_TIMEOUT)?;
        let password = decrypt(answer["encrypted"].as_str().unwrap_or_default())?;
        self.call::<Value>(Method::PUT, &path, &json!({ "password": password }), BUCKET_TIMEOUT).map(drop)
    }

    /// Returns the name and the fleet id of each machine of the cluster.
    pub(crate) fn machines(&self) -> Result<Vec<(MachineName, String)>, Failure> {
        let members = cluster::load(self.context, &self.cluster)?.members;
        let with_id =
            |(name, member)| Some((MachineName::clone(name), joined::fleet_id(self.context, name, member)?));
        Ok(members.iter().filter_map(with_id).collect())
    }

    /// Returns this workstation's name for the machine with this id, or else the id.
    pub(crate) fn machine_name(&self, id: &str) -> String {
        let found = self.machines().into_iter().flatten().find(|(_, own)| is_same_machine(own, id));
        found.map_or_else(|| id.to_owned(), |(name, _)| name.to_string())
    }

    /// Formats a command of `rmachine volume` for a hint.
    pub(crate) fn command(&self, words: &str) -> String {
        format!("`rmachine volume {words} --cluster {}`", self.cluster)
    }

    /// Requests a change to a volume's data or place, unless the user has interrupted the command.
    fn change<T: DeserializeOwned>(&self, method: Method, path: &str, body: &Value) -> Result<T, Failure> {
        self.context.cancel().check()?;
        self.call(method, path, body, CHANGE_TIMEOUT)
    }

    fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        limit: Duration,
    ) -> Result<T, Failure> {
        let answer = self.kv.call_volumes(method, path, body, limit)?.ok_or_else(|| {
            Failure::new("the volume no longer exists, or a manager is too old to handle volumes")
                .hint(format!("see {}; `rmachine upgrade` upgrades machines", self.command("ls")))
        })?;
        decode(answer)
    }

    fn too_old(&self) -> Failure {
        Failure::new(format!(
            "cluster `{}` runs release 0.5.0 or earlier, which keeps no records of volumes",
            self.cluster
        ))
        .hint("upgrade all of its machines with `rmachine upgrade`")
    }
}

/// Lists the volumes through the managers of `kv`. Returns `None` if they are too old to keep records of volumes.
pub(crate) fn list(kv: &Kv) -> Result<Option<Listing>, Failure> {
    let answer = kv.call_volumes(Method::GET, "/volumes", &Value::Null, READ_TIMEOUT)?;
    let answer = answer.filter(|answer| answer["volumes"].is_array());
    answer.map(decode).transpose()
}

/// Compares two machines, each given by its id in the fleet or in the swarm.
pub(crate) fn is_same_machine(one: &str, other: &str) -> bool {
    swarm_api::node_id(one) == swarm_api::node_id(other)
}

pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Returns a volume's users as a list for a message.
pub(crate) fn users(volume: &Volume) -> String {
    Vec::from_iter(volume.users.iter().map(String::as_str)).join(", ")
}

/// Describes the age of a volume's last backup for a table.
pub(crate) fn last_backup(volume: &Volume, now: Timestamp) -> String {
    let backup = volume.last_backup.as_ref();
    backup
        .map_or_else(|| "never".to_owned(), |backup| format!("{} ago", volume_health::age(backup.time, now)))
}

/// Formats a number of bytes with a decimal unit, as Docker does.
pub(crate) fn size(bytes: u64) -> String {
    match bytes {
        0..1000 => format!("{bytes} B"),
        1000..999_950 => format!("{:.1} kB", bytes as f64 / 1e3),
        _ => crate::commands::df::human(bytes),
    }
}

fn decode<T: DeserializeOwned>(answer: Value) -> Result<T, Failure> {
    serde_json::from_value(answer)
        .map_err(|error| Failure::because("could not read the manager's answer about volumes", &error))
}

/// Returns an available volume that the service `db` uses. Its id is `NAME-on-MACHINE`.
#[cfg(test)]
pub(crate) fn example(name: &str, machine: &str) -> VolumeStatus {
    let mut status = VolumeStatus::default();
    status.volume.id = format!("{name}-on-{machine}");
    status.volume.name = name.into();
    status.volume.machine = machine.into();
    status.volume.hostname = machine.into();
    status.volume.users.insert("db".into());
    status
}

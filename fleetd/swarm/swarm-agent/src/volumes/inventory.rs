//! Turns the engine's volumes into the inventory that the leader reads. This module does no I/O.

use std::collections::BTreeMap;

use engine_node_api::volumes::{self as engine, Holdings, TaskMount};
use swarm_api::Labels;
use swarm_api::volumes::{Holding, Inventory, Mark, Replica};
use swarm_store::encode;

/// The most bytes that an inventory may take in the store.
pub(super) const SIZE_LIMIT: usize = 250 << 10;
/// The most bytes that one volume's labels may take. Larger ones are left out, so that they displace no volume.
const LABELS_LIMIT: usize = 4 << 10;

/// Returns the inventory. If not all volumes fit, marked ones come first, and then those of replicas.
pub(super) fn of(holdings: &Holdings) -> Inventory {
    let mark = |mark: &engine::Mark| Mark::new(&mark.id, mark.generation);
    let mut replicas = replicas(&holdings.task_mounts);
    let mut entries = Vec::new();
    for (name, held) in &holdings.volumes {
        let mut holding = Holding::default();
        holding.mark = held.mark().map(mark);
        holding.secret.extend(held.claim.as_ref().map(|claim| claim.secret.as_str()));
        if held.is_anonymous
            && let Some((replica, task)) = replicas.remove(name.as_str())
        {
            holding.replica = Some(replica);
            holding.task_id = task.to_owned();
        }
        if encode(&held.labels).len() <= LABELS_LIMIT {
            holding.labels.clone_from(&held.labels);
        }
        holding.options = without_passwords(&held.options);
        if !held.is_anonymous || holding.mark.is_some() || holding.replica.is_some() {
            entries.push((name.clone(), holding));
        }
    }
    entries.sort_by_key(|(_, holding)| (holding.mark.is_none(), holding.replica.is_none()));
    let mut inventory = Inventory::default();
    inventory.removed = holdings.removed.iter().map(mark).collect();
    let mut size = encode(&inventory).len();
    for entry in entries {
        size += encode(&entry).len();
        if size > SIZE_LIMIT {
            break;
        }
        inventory.volumes.extend([entry]);
    }
    inventory
}

/// Returns replicas and their tasks' ids, by the names of their volumes. A slot's stopped containers may each have a
/// volume at the same path, but only the container that ran last has the replica's data.
fn replicas(mounts: &[TaskMount]) -> BTreeMap<&str, (Replica, &str)> {
    let mut mounts = Vec::from_iter(mounts);
    mounts.sort_by_key(|mount| (mount.started, mount.created));
    let mut latest = BTreeMap::new();
    for mount in mounts {
        let slot = mount.container.rsplit('.').nth(1).unwrap_or_default();
        latest.insert((&mount.service_id, slot, &mount.target), mount);
    }
    let mut replicas = BTreeMap::new();
    for ((service_id, slot, target), mount) in latest {
        let mut replica = Replica::default();
        replica.service_id.clone_from(service_id);
        replica.slot = slot.to_owned();
        replica.target.clone_from(target);
        let task = mount.container.rsplit('.').next().unwrap_or_default();
        replicas.insert(mount.volume.as_str(), (replica, task));
    }
    replicas
}

/// Removes the credentials of a file server, because every machine may read the records. A password may contain commas,
/// so everything after it goes too.
fn without_passwords(options: &Labels) -> Labels {
    let mut options = options.clone();
    if let Some(list) = options.get_mut("o") {
        let is_public = |option: &&str| {
            let is_password = ["pass", "secret"].iter().any(|key| option.starts_with(key));
            // CIFS also takes `user=NAME%PASSWORD`.
            !(is_password || option.starts_with("user") && option.contains('%'))
        };
        *list = Vec::from_iter(list.split(',').take_while(is_public)).join(",");
    }
    options
}

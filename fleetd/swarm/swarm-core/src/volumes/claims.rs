//! Keeps the records of the directories of Kubernetes' claims.
//!
//! Kubernetes decides whether such a volume exists, and where it begins. From then on the record decides where it is,
//! and kubed makes the PersistentVolume follow. A machine's inventory alone never causes a record.

use std::collections::BTreeMap;

use swarm_api::volumes::{KUBERNETES_PREFIX, KubernetesVolume, Origin, Volume};

use super::Records;
use super::upkeep::Adoption;

/// The user of every volume that a claim is bound to. No service can have this name.
const USER: &str = "kubernetes:pods";

/// Returns what Kubernetes says about a volume, if it has that volume.
pub(super) fn entry<'a>(records: &Records<'a>, volume: &Volume) -> Option<&'a KubernetesVolume> {
    records.catalog.kubernetes.get(volume.persistent_volume()?)
}

/// Writes a record for each PersistentVolume that has none.
pub(super) fn adopt(adoption: &mut Adoption<'_, '_>) {
    for (name, entry) in &adoption.records.catalog.kubernetes {
        let name = format!("{KUBERNETES_PREFIX}{name}");
        if adoption.records.named(&name).next().is_none() && adoption.state.nodes.contains_key(&entry.machine)
        {
            adoption.adopt(&entry.machine, &name, if entry.has_data { Origin::Adopted } else { Origin::New });
        }
    }
}

/// Copies the claim into a volume's record, if a claim is bound to the volume.
pub(super) fn describe(records: &Records<'_>, volume: &mut Volume) {
    volume.claim = entry(records, volume).map(|entry| entry.claim.clone()).unwrap_or_default();
    if !volume.claim.is_empty() {
        volume.users.insert(USER.to_owned());
    }
}

/// Returns the names of the volumes that are or were on a machine, grouped by the namespaces of their claims. A pod may
/// mount any claims of its namespace, so each group must stay on one machine.
pub(super) fn groups(records: &Records<'_>, machine: &str) -> impl Iterator<Item = Vec<String>> + use<> {
    let mut groups = BTreeMap::<String, Vec<String>>::new();
    for volume in records.all().filter(|volume| volume.machine == machine || volume.moved_from == machine) {
        if let Some((namespace, _)) = volume.claim.split_once('/') {
            groups.entry(namespace.to_owned()).or_default().push(volume.name.clone());
        }
    }
    groups.into_values()
}

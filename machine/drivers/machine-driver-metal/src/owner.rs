//! Checks whether a computer already belongs to another machine in the storage path.

use std::collections::BTreeMap;

use machine_core::cluster::Cluster;
use machine_core::driver::{DriverError, MachineDir};
use machine_pxe::Mac;
use machine_store::{Store, cards};
use machine_types::MachineName;

/// Returns the MAC addresses of all other machines, and of the members that `pxe serve` boots.
pub(crate) fn others(machine: &MachineDir) -> Result<BTreeMap<Mac, MachineName>, DriverError> {
    let failed = |error| DriverError::failed("could not list the machines").source(error);
    let cards = Store::at(&machine.store).and_then(|store| cards::owners(&store)).map_err(failed)?;
    let others = cards.into_iter().filter(|(_, name)| *name != machine.name);
    let mut owners: BTreeMap<_, _> =
        others.filter_map(|(card, name)| Some((card.parse().ok()?, name))).collect();
    for entry in std::fs::read_dir(machine.store.join("clusters")).into_iter().flatten().flatten() {
        let bytes = std::fs::read(entry.path().join("cluster.json")).unwrap_or_default();
        let Ok(cluster) = serde_json::from_slice::<Cluster>(&bytes) else { continue };
        let members = cluster.members.into_iter();
        owners.extend(members.filter_map(|(name, member)| Some((member.mac?.parse::<Mac>().ok()?, name))));
    }
    Ok(owners)
}

/// Fails if one of these MAC addresses belongs to another machine.
pub(crate) fn check_free(machine: &MachineDir, cards: &[Mac]) -> Result<(), DriverError> {
    let owners = others(machine)?;
    match cards.iter().find_map(|mac| owners.get_key_value(mac)) {
        Some((mac, name)) => {
            Err(DriverError::check(format!("the computer {mac} is machine `{name}` already"))
                .hint(format!("choose another computer, or free this one with `rmachine rm {name}`")))
        }
        None => Ok(()),
    }
}

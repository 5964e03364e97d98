//! A set of machines, in the order in which each strategy tries them.

use std::collections::BTreeSet;

use crate::MachineId;
use crate::cluster::MachineEntry;

/// Machines sorted by their load. A machine must be removed before its load changes, and inserted again afterwards.
#[derive(Debug, Default)]
pub(crate) struct ByLoad {
    by_count: BTreeSet<(usize, MachineId)>,
    by_share: BTreeSet<(u64, usize, MachineId)>,
}

impl ByLoad {
    pub(crate) fn insert(&mut self, entry: &MachineEntry) {
        self.by_count.insert((entry.units.len(), entry.machine.id.clone()));
        self.by_share.insert((entry.share(), entry.units.len(), entry.machine.id.clone()));
    }

    pub(crate) fn remove(&mut self, entry: &MachineEntry) {
        let key = (entry.units.len(), entry.machine.id.clone());
        self.by_count.remove(&key);
        self.by_share.remove(&(entry.share(), key.0, key.1));
    }

    pub(crate) fn len(&self) -> usize {
        self.by_count.len()
    }

    /// Returns the machines with the fewest units first. Ties go to the smallest id.
    pub(crate) fn emptiest_first(&self) -> impl Iterator<Item = &MachineId> {
        self.by_count.iter().map(|(_, id)| id)
    }

    /// Returns the machines with the most units first. Ties go to the smallest id.
    pub(crate) fn fullest_first(&self) -> impl Iterator<Item = &MachineId> {
        let first_with = |count| (count, MachineId(String::new()));
        let below = move |count: &usize| Some(self.by_count.range(..first_with(*count)).next_back()?.0);
        std::iter::successors(below(&usize::MAX), below)
            .flat_map(move |count| self.by_count.range(first_with(count)..first_with(count + 1)))
            .map(|(_, id)| id)
    }

    /// Returns the machines in ascending order of their reserved share, and then of their number of units.
    pub(crate) fn least_reserved_first(&self) -> impl Iterator<Item = &MachineId> {
        self.by_share.iter().map(|(_, _, id)| id)
    }
}

//! Tracks how much of each machine's memory and CPU each kind of workload has reserved.
//!
//! Three schedulers share the same machines. Each scheduler counts its own placements itself, because it has the
//! earliest and most accurate knowledge of them, and reads the other schedulers' reservations from a [`Ledger`]. So
//! nothing is overlooked, and nothing is counted twice.

use std::collections::BTreeMap;

use super::Reservations;

/// A kind of workload that has a scheduler of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Holder {
    /// Fleet's units.
    Units,
    /// The tasks of swarm services.
    Tasks,
    /// [Plain containers](super::plain) that the cluster endpoint placed.
    Containers,
}

/// The memory and CPU that each [`Holder`] has reserved on each machine. A holder counts as having reserved nothing
/// until its reservations are set by calling `with`.
#[derive(Clone, Debug, Default)]
pub struct Ledger<'a> {
    accounts: BTreeMap<Holder, &'a Reservations>,
}

impl<'a> Ledger<'a> {
    /// Records `account` as the reservations of `holder`, replacing any that were set before.
    #[must_use]
    pub fn with(mut self, holder: Holder, account: &'a Reservations) -> Self {
        self.accounts.insert(holder, account);
        self
    }

    /// Returns the reservations of all holders except `holder`, on each machine.
    pub fn held_by_others(&self, holder: Holder) -> Reservations {
        let mut sums = Reservations::new();
        let others = self.accounts.iter().filter(|(other, _)| **other != holder);
        for (machine, amount) in others.flat_map(|(_, account)| account.iter()) {
            let sum = sums.entry(machine.clone()).or_default();
            *sum = sum.plus(*amount);
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::Reservation;

    fn account(entries: &[(&str, u64)]) -> Reservations {
        let entry = |&(machine, amount): &(&str, u64)| {
            (machine.to_owned(), Reservation { memory: amount, nano_cpus: amount })
        };
        entries.iter().map(entry).collect()
    }

    #[test]
    fn each_holder_sees_the_other_two_and_not_itself() {
        let units = account(&[("a", 1)]);
        let tasks = account(&[("a", 20), ("b", 40)]);
        let containers = account(&[("a", 300), ("c", 500)]);
        let ledger = Ledger::default()
            .with(Holder::Units, &units)
            .with(Holder::Tasks, &tasks)
            .with(Holder::Containers, &containers);
        assert_eq!(ledger.held_by_others(Holder::Units), account(&[("a", 320), ("b", 40), ("c", 500)]));
        assert_eq!(ledger.held_by_others(Holder::Tasks), account(&[("a", 301), ("c", 500)]));
        assert_eq!(ledger.held_by_others(Holder::Containers), account(&[("a", 21), ("b", 40)]));
    }

    #[test]
    fn a_newer_account_replaces_the_older() {
        let older = account(&[("a", 1), ("b", 1)]);
        let newer = account(&[("a", 2)]);
        let ledger = Ledger::default().with(Holder::Tasks, &older).with(Holder::Tasks, &newer);
        assert_eq!(ledger.held_by_others(Holder::Units), newer);
    }

    #[test]
    fn an_absurd_report_fills_only_its_own_machine() {
        let units = account(&[("a", 1), ("b", 1)]);
        let containers = account(&[("a", u64::MAX)]);
        let ledger = Ledger::default().with(Holder::Units, &units).with(Holder::Containers, &containers);
        assert_eq!(ledger.held_by_others(Holder::Tasks), account(&[("a", u64::MAX), ("b", 1)]));
    }
}

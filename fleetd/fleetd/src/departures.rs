//! Tracks the previous machines of units, because a unit may still be stopping on a machine that it has left.
//!
//! A unit's assignment names the unit's previous machine. The new machine's agent waits until the previous machine has
//! released the unit. However, the schedule loses track of the previous machine if the unit is briefly unassigned, is
//! destroyed and submitted again, or moves twice. This module remembers the previous machine in these cases.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_registry::{Move, Registry, RegistryError};
use fleet_unit::UnitName;
use tokio::time::Instant;

/// The time after which a departure is forgotten.
const LONGEST_STOP: Duration = Duration::from_secs(3600);

/// The departures of each unit, oldest first.
#[derive(Default)]
pub(crate) struct Departures {
    by_unit: BTreeMap<UnitName, Vec<(String, Instant)>>,
}

impl Departures {
    pub(crate) fn add(&mut self, unit: &UnitName, machine: &str) {
        self.by_unit.entry(unit.clone()).or_default().push((machine.to_owned(), Instant::now()));
    }

    /// Amends `moves`, and records the departures that they cause. If a former machine still reports a newly assigned
    /// unit, the unit is made to wait for that machine. If several former machines report it, the unit waits for the
    /// machine that it left first.
    pub(crate) async fn amend(
        &mut self,
        moves: &mut [Move],
        registry: &Registry,
    ) -> Result<(), RegistryError> {
        self.by_unit.retain(|_, left| left.last().is_some_and(|(_, time)| time.elapsed() < LONGEST_STOP));
        for Move { unit, from, to } in moves {
            if let Some((machine, assignment)) = to {
                if from.as_ref() == Some(machine) {
                    continue;
                }
                for (former, _) in self.by_unit.remove(unit).unwrap_or_default() {
                    if former != *machine && registry.is_told_of(&former, unit).await? {
                        self.add(unit, &former);
                        assignment.from = Some(former);
                        break;
                    }
                }
            }
            if let Some(from) = from {
                self.add(unit, from);
            }
        }
        Ok(())
    }
}

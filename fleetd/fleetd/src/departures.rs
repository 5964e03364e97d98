//! Tracks the machines that units have left, and on which those units may still be stopping.
//!
//! A unit's assignment names the unit's previous machine, and the new machine's agent waits until that machine has
//! released the unit. This module remembers the previous machines, because the schedule no longer shows them if the
//! unit was briefly unassigned, was destroyed and submitted again, or moved twice.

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

    /// Amends `moves` so that a newly assigned unit waits if a former machine still reports the unit. If several former
    /// machines do, the unit waits for the machine that it left first. Also records the departures that these moves
    /// cause.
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

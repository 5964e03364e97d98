//! Checks operators' requests about replicated volumes.

use replication_core::{Record, moves, requests};

use super::{group, specs, with_view};
use crate::State;
use crate::admit::Result;
use crate::volumes::Records;
use crate::volumes::requests::refusal;

impl Records<'_> {
    /// Moves a volume and its companions to the machine `to`, or else to the secondary's machine.
    pub(in crate::volumes) fn move_copies(
        &mut self,
        state: &State,
        record: &Record,
        to: Option<String>,
    ) -> Result<()> {
        let to = to.unwrap_or_else(|| record.secondary.machine.clone());
        for record in self.companions_of(state, record) {
            self.require_no_conversion(&record)?;
            let next = with_view(state, self, &record, |view| moves::begin(view, &to));
            let next = next.map_err(|error| refusal(format!("volume {} {error}", record.name)))?;
            next.into_iter().for_each(|next| self.put_replicated(next));
        }
        Ok(())
    }

    /// Ends the move of a volume and its companions, and clears their failed transfers.
    pub(in crate::volumes) fn cancel_move(&mut self, state: &State, record: &Record) {
        for record in self.companions_of(state, record) {
            let mut next = moves::cancel(&record).unwrap_or(record);
            next.volume.transfer = None;
            self.put_replicated(next);
        }
    }

    /// Makes the copy on a machine the primary, although it may be stale.
    pub(in crate::volumes) fn choose_copy(
        &mut self,
        state: &State,
        record: &Record,
        machine: &str,
    ) -> Result<()> {
        let chosen = with_view(state, self, record, |view| requests::choose_copy(view, machine));
        let (next, _) = chosen.map_err(|error| refusal(format!("volume {} {error}", record.name)))?;
        self.put_replicated(next);
        Ok(())
    }

    /// Has the machines delete both copies.
    pub(in crate::volumes) fn remove_copies(&mut self, state: &State, record: &Record) -> Result<()> {
        let name = record.name.as_str();
        self.require_no_conversion(record)?;
        // A service that only waits for its copies would get a new, empty volume at once.
        let may_be_replaced = !record.has_data()
            || with_view(state, self, record, replication_core::status::wait)
                .is_none_or(|wait| wait.allows_choice());
        let mut tasks = state.tasks.values().filter(|task| specs::names(&task.spec).any(|own| own == name));
        if let Some(task) =
            tasks.find(|task| state.occupies_machine(task) || task.is_live() && !may_be_replaced)
        {
            return Err(refusal(format!(
                "{name} is in use by the service {}: remove that service, or scale it to 0, and try again",
                task.service_name
            )));
        }
        self.put_replicated(requests::remove(record));
        Ok(())
    }

    fn companions_of(&self, state: &State, record: &Record) -> Vec<Record> {
        group(state, &record.name)
            .into_iter()
            .filter_map(|name| self.replicated_named(name))
            .cloned()
            .collect()
    }

    fn require_no_conversion(&self, record: &Record) -> Result<()> {
        match self.get(&record.volume.id) {
            Some(_) => Err(refusal(format!("{} is being converted or restored: wait for that", record.name))),
            None => Ok(()),
        }
    }
}

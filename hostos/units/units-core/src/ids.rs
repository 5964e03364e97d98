//! The IDs of units and jobs.

/// The index of a unit in the supervisor's table of units. The index is reused after the unit is unloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnitId(pub(crate) u32);

impl UnitId {
    /// Returns the position of the unit in the table of units.
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

/// Number of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId {
    pub(crate) number: u32,
}

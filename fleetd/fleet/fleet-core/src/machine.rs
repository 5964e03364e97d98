//! A machine as the scheduler sees it.

use std::collections::BTreeMap;
use std::fmt;

use fleet_unit::Resources;

/// The id of a machine. It is usually 32 hexadecimal digits, but any text is allowed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub String);

impl fmt::Display for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for MachineId {
    fn from(id: &str) -> Self {
        Self(id.to_owned())
    }
}

/// The properties that a live machine reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The machine's id.
    pub id: MachineId,
    /// The machine's metadata, both configured and set at run time.
    pub metadata: BTreeMap<String, String>,
    /// The resources that units may reserve. If the machine reports none, every unit fits.
    pub capacity: Option<Resources>,
    /// Whether the machine is being drained of units.
    pub draining: bool,
}

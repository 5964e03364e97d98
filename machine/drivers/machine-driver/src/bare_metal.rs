//! The capabilities of a driver that installs our image on real computers.

use machine_core::driver::{DriverError, MachineDir};
use serde_json::Value;

/// Erases and reinstalls real computers. The computer still exists after a failed `create`, so the machine's record is
/// kept, and a repeated `create` runs the checks again. `data` is the driver's part of that record.
pub trait BareMetal {
    /// Fails if [`Self::erase`] is certain to fail. Changes nothing.
    fn check_erase(&self, machine: &MachineDir, data: &Value) -> Result<(), DriverError>;

    /// Makes the computer erase the machine's disk and then power off. Returns `false` if no disk was ever written.
    fn erase(&self, machine: &MachineDir, data: &Value) -> Result<bool, DriverError>;

    /// Returns the driver data with which a resumed `create` reinstalls this machine under a new id.
    fn for_reinstallation(&self, machine: &MachineDir, data: &Value) -> Result<Value, DriverError>;
}

//! The interface through which an agent controls units. It is implemented for the host OS's own supervisor, for
//! systemd, and by a fake in simulations.

use std::future::Future;
use std::path::{Path, PathBuf};

use fleet_unit::UnitName;

use crate::Detail;

/// A unit's state in systemd's words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitStatus {
    /// The load state, such as `loaded`.
    pub load: String,
    /// The active state, such as `active`.
    pub active: String,
    /// The sub-state, such as `running`.
    pub sub: String,
    /// The unit's current job (`start`, `stop`, `restart`, …), or empty.
    pub job: String,
}

/// Why a request to the manager failed.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    /// The manager cannot be reached.
    #[error("the unit manager at {at} does not answer")]
    Unreachable {
        /// The manager's socket.
        at: String,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The manager did not answer in time.
    #[error("the unit manager did not answer to `{what}` within its limit")]
    Timeout {
        /// The request that timed out.
        what: String,
    },
    /// The manager rejected the request.
    #[error("{0}")]
    Refused(String),
    /// The manager sent an invalid response.
    #[error("the unit manager answered something that is not understood: {0}")]
    Protocol(String),
}

/// Loads, starts and stops units. Starts and stops are only requested; the units' states report the outcome.
pub trait UnitManager: Send {
    /// Writes a unit's file and loads it; an `[Install]` section is honoured.
    fn load(&mut self, name: &UnitName, text: &str) -> impl Future<Output = Result<(), ManagerError>> + Send;

    /// Returns the machine's own file of this name, if the manager would prefer it to one that [`UnitManager::load`]
    /// writes.
    fn local_file(&self, _name: &UnitName) -> Option<PathBuf> {
        None
    }

    /// Stops a unit and removes its file; returns when it has stopped.
    fn unload(&mut self, name: &UnitName) -> impl Future<Output = Result<(), ManagerError>> + Send;

    /// Requests the start of a unit. `fence` is a fencing token that grows each time the unit is assigned to a machine,
    /// so if two machines run the unit, the copy with the lower fence is stale. Global units have the fence 0.
    fn start(&mut self, name: &UnitName, fence: i64)
    -> impl Future<Output = Result<(), ManagerError>> + Send;

    /// Requests a stop.
    fn stop(&mut self, name: &UnitName) -> impl Future<Output = Result<(), ManagerError>> + Send;

    /// The states of these units, in the same order.
    fn states(
        &mut self,
        names: &[UnitName],
    ) -> impl Future<Output = Result<Vec<UnitStatus>, ManagerError>> + Send;

    /// Returns when a unit entered its state, and why it is not running. The default implementation returns an empty
    /// detail.
    fn detail(&mut self, _name: &UnitName) -> impl Future<Output = Result<Detail, ManagerError>> + Send {
        std::future::ready(Ok(Detail::default()))
    }

    /// Returns how many times a service has been restarted because of its `Restart=` setting.
    fn restarts(&mut self, _name: &UnitName) -> impl Future<Output = Result<u32, ManagerError>> + Send {
        std::future::ready(Ok(0))
    }

    /// Returns a number that changes when the manager restarts and loses its units' states, or `None` if it has no such
    /// number.
    fn instance(&mut self) -> impl Future<Output = Result<Option<u64>, ManagerError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Waits until a unit may have changed state since the last call. After an error, the caller must query the states
    /// again.
    fn changed(&mut self) -> impl Future<Output = Result<(), ManagerError>> + Send;
}

/// Returns the file of this name that an administrator has put on the machine. A link into `/run` is not one, because
/// `systemctl enable` makes such a link to fleet's own file. Neither is a mask, which the manager reports itself.
pub(crate) fn file_in_etc(name: &UnitName) -> Option<PathBuf> {
    let path = Path::new("/etc/systemd/system").join(name.as_str());
    let target = path.canonicalize().ok()?;
    (target.is_file() && !target.starts_with("/run")).then_some(path)
}

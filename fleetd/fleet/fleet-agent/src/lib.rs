//! Runs a machine's assigned units. A pure function plans the changes, a ledger records the loaded units, and a unit
//! manager does the work. This crate reads no store; the caller supplies the desired state.

mod dependents;
mod detail;
mod hostos;
mod ledger;
mod manager;
mod order;
mod plan;
mod systemd;

pub use dependents::{Dependents, returns_with};
pub use detail::Detail;
pub use hostos::HostosManager;
pub use ledger::{Ledger, LedgerError};
pub use manager::{ManagerError, UnitManager, UnitStatus};
pub use plan::{Desired, Loaded, Task, plan};
pub use systemd::SystemdManager;

// Aliases for the names that earlier releases used.
#[deprecated = "use `Desired`"]
#[doc(hidden)]
pub type Wished = Desired;

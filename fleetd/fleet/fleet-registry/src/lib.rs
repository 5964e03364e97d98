//! Keeps the cluster's units, machines, schedule and unit states in a store with etcd's v3 API, which may be kvd or
//! etcd itself. No cluster state is kept anywhere else.
//!
//! Keys below the prefix (`/_coreos.com/fleet` by default):
//!
//! | key | value | lives |
//! | --- | --- | --- |
//! | `format` | [`FORMAT`] | for ever |
//! | `unit/NAME` | [`StoredUnit`]: options and desired state | until destroyed |
//! | `global/NAME` | [`Assignment`] of a global unit that is not inactive | with the unit |
//! | `schedule/MACHINE/NAME` | [`Assignment`]: all that the machine must know | until moved |
//! | `machine/ID` | [`MachineRecord`] | with the machine's lease |
//! | `state/MACHINE/NAME` | [`StateRecord`] | with the machine's lease |
//! | `setting/ID/metadata/KEY` | metadata set at run time; empty removes a configured one | for ever |
//! | `setting/ID/drain` | anything: the machine is being drained | until undrained |
//! | `setting/ID/removed` | anything: the machine was removed and registers no more | until it joins again |
//! | `join/token/ROLE` | [`fleet_join::TokenRecord`]: the present token, sealed | until rotated |
//! | `join/member/ID` | [`fleet_join::Member`]: a machine that has joined | until removed |
//! | `scheduler` | an election; its first key is the scheduler's fence | with the leader's lease |
//! | `update/rollout/NAME` | the latest rolling update of a template or unit | until `NAME` is destroyed |
//! | `autoscale/NAME` | an autoscaler; `fleet-autoscale` manages these | until removed |
//!
//! A machine watches only `schedule/ITS-ID/`, `setting/ITS-ID/` and `global/`, so that a change wakes only the affected
//! machine. All keys that a machine writes are attached to its single lease. The scheduler writes in transactions that
//! fail when it no longer leads.

mod format;
mod keys;
mod membership;
mod records;
mod registry;
mod rollouts;
mod schedule;
mod snapshot;
mod store;
mod watch;

pub use format::{FORMAT, FormatError};
pub use keys::{DEFAULT_PREFIX, Key, Keys};
pub use records::{Assignment, AssignmentTarget, MachineRecord, StateRecord, StoredUnit};
pub use registry::{CreateOutcome, Desired, Registry, RegistryError, override_metadata};
pub use schedule::{Lead, Move};
pub use snapshot::Snapshot;
pub use store::Operations;
pub use watch::{Change, ChangeWatch, Changes};

#[deprecated = "use `AssignmentTarget`"]
#[doc(hidden)]
pub type AssignmentWish = AssignmentTarget;

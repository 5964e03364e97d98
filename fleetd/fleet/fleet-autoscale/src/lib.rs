//! Scales templates and swarm services as `autoscale-core` decides.
//!
//! Each autoscaler is one key below fleet's prefix: `autoscale/TEMPLATE` or `autoscale/SERVICE-ID`. Users write a
//! template's policy to that key, whereas a service's policy is copied there from its labels. The machine that leads
//! the scheduler takes the measurements and decisions. A scaling step and its record are written in one transaction
//! that only the leader can commit, so a change of leader neither repeats a step nor loses its event. While nothing
//! changes, nothing is written.

mod events;
mod leader;
mod measure;
mod records;
mod round;
mod template;

pub use autoscale_core::Settings;
pub use events::Events;
pub use leader::{Usage, run};
pub use measure::Machines;
pub use records::{Error, list, remove, set};

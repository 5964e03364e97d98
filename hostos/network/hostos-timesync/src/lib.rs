//! Keeps a machine's clock right by SNTP (RFC 4330), as systemd-timesyncd does.
//!
//! [`packet`] encodes and decodes packets, [`query`] queries one server once, [`Follower`] decides how to adjust the
//! clock and when to query again, and [`follow`] is the main loop. Replies with a time before [`build_date`] are
//! rejected. A machine that was paused catches up from its hardware clock, without any server ([`Standstill`]).
//!
//! It does not discipline the clock's rate beyond what the kernel does with offsets, and serves no
//! time to others.

mod clock;
mod config;
mod floor;
mod follow;
mod follower;
mod hardware;
mod kiss;
mod local;
pub mod packet;
mod query;
mod standstill;

pub use clock::{Clock, SystemClock};
pub use config::{Config, FALLBACK};
pub use floor::{build_date, floor, keep_floor};
pub use follow::{Servers, follow, follow_prompted, set_once};
pub use follower::{Action, Follower};
pub use hardware::save_clock;
pub use local::keep_zone;
pub use query::{QueryError, Sample, query, query_name};
pub use standstill::{Reading, Standstill};

// Names of earlier releases.
#[doc(hidden)]
pub use query::{QueryError as AskError, query as ask, query_name as ask_name};

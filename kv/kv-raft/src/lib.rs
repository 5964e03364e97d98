//! The replicated log of `kvd`, which hides openraft behind a small interface.
//!
//! Other crates use only [`Node`], to propose operations, get linearizable views, follow the state and transfer
//! leadership. `batch` combines many operations into one log entry and one sync. `read` shares a quorum round between
//! readers. `log` and `machine` implement openraft's storage on `kv-wal`, `kv-core` and `kv-store`. `reconcile` makes
//! the voters follow the member list. `succession` replaces a leader whose process has exited, and `one_way` replaces a
//! leader that cannot be called. `timers` sends heartbeats and starts elections, which `delays` postpones
//! while the leader is slow. `space` and `reclaim` handle full
//! disks. The caller supplies the [`Transport`] and the disk, so simulations can replace both.
//!
//! # Which openraft, and issue 2116
//! openraft is pinned to 0.10.0-alpha.37. Version 0.9.25 awaits each append's sync before it replicates, and lacks
//! pre-vote, leadership transfer and lease reads. Version 0.10.2 cannot keep the associated types of the released
//! [`TypeConfig`]. It also changes the layouts of a vote request and of the answer to an append, which members of
//! different releases exchange, and its server metrics change with every heartbeat, which `timers` does not expect.
//!
//! In openraft#2116, the core panics when a purge passes the start of a queued apply. The panic requires an automatic
//! purge close to the applied index, so automatic purges are off here. `flush` purges explicitly, and normally keeps
//! [`KEPT_ENTRIES`] entries before the durable index. On a full disk it purges up to the durable index, which is safe
//! because no queued apply starts before that index. A node that stops for any reason ends the process (see
//! [`Node::stopped`]).

mod alone;
mod batch;
mod contact;
mod delays;
mod entry;
mod flush;
mod follower;
mod hung_disk;
pub mod image;
mod log;
mod machine;
mod network;
mod node;
mod one_way;
mod pace;
mod read;
mod reclaim;
mod reconcile;
mod space;
mod statistics;
mod succession;
mod timers;
pub mod timing;
mod transfers;
mod tuning;
mod types;

pub use flush::KEPT_ENTRIES;
pub use log::{LogStore, Mode};
pub use machine::{Applied, Machine};
pub use network::{BoxFuture, Transport};
pub use node::{Node, Options, StartError, Status};
pub use pace::Pace;
pub use statistics::Statistics;
pub use tuning::Tuning;
pub use types::{Image, Kind, Peer, Proposal, Replies, TypeConfig};

/// Returns whether `count` is a majority of `voters`.
#[must_use]
pub fn is_quorum(count: usize, voters: usize) -> bool {
    count > voters / 2
}

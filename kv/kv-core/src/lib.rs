//! The cluster's replicated state machine. It applies operations and returns their replies and changes, without doing
//! any I/O itself.
//!
//! [`State::apply`] applies one operation from the replicated log. Every member applies the same operations in the same
//! order and must reach the same state. This crate therefore never uses a clock, random numbers, files or sockets.
//! Times and IDs are part of each operation, and the caller provides storage as an ordered map ([`Backend`]).
//!
//! Reads go through a [`View`]: a consistent, cheap copy of the state at one revision, which outlives later writes.
//!
//! - `layout` defines how the state is stored in the ordered map.
//! - `view` and `range` serve reads, `history` provides the changes for watches, and `hash` compares members.
//! - `state`, `txn`, `lease`, `member` and `compact` apply writes.
//! - `check` rejects malformed requests before they are proposed, and `growth` finds those to reject when space is
//!   short.
//! - `entry` decodes the log's entries.
//! - `auth` stores users, roles and tokens, and `rights` checks their permissions.
//! - `restriction` denies key ranges regardless of a user's permissions.
//! - `etcd` converts the state to and from etcd's tables.
//! - `v2` implements the tree of etcd's v2 API, which has its own key space but shares the revisions.

mod auth;
mod check;
mod compact;
mod entry;
mod error;
mod etcd;
mod growth;
mod hash;
mod history;
mod layout;
mod lease;
mod member;
mod overlay;
mod range;
mod restriction;
mod rights;
mod state;
mod txn;
pub mod v2;
mod view;

pub use auth::Auth;
pub use check::{
    MAX_OP_BYTES, MAX_TXN_DEPTH, MAX_TXN_OPS, check_delete, check_op, check_put, check_range, check_txn,
    txn_depth,
};
pub use entry::LogEntry;
pub use error::OpError;
pub use etcd::TABLES;
pub use history::Change;
pub use layout::Space;
pub use lease::LeaseRecord;
pub use overlay::{Backend, Memory, Overlay, Pairs, Visit};
pub use restriction::{ClosedKeys, NamedRange, Restriction};
pub use rights::{Caller, Rights};
pub use state::State;
pub use view::View;

// Names of earlier releases.
#[doc(hidden)]
pub use OpError as Failure;

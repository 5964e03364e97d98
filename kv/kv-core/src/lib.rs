//! The cluster's replicated state machine. It applies operations and returns their replies and changes, without doing
//! any I/O itself.
//!
//! [`State::apply`] applies one operation from the replicated log. Every member applies the same operations in the same
//! order and must reach the same state. This crate therefore never uses a clock, random numbers, files or sockets.
//! Times and IDs are part of each operation, and the caller provides storage as an ordered map ([`Backend`]).
//!
//! Reads go through a [`View`]: a consistent, cheap copy of the state at one revision, which outlives later writes.
//!
//! - `layout`: which keys of the ordered map hold what
//! - `view` and `range`: reading; `history`: what a watch is fed from; `hash`: comparing members
//! - `state`, `txn`, `lease`, `member`, `compact`: writing
//! - `check`: what is refused before it is even proposed; `growth`: what is refused when space is short
//! - `entry`: how the log's entries are read
//! - `auth`: users, roles and tokens; `rights`: what they may do; `restriction`: what no user makes up for
//! - `etcd`: the same state in etcd's tables
//! - `v2`: the tree of etcd's first API, in a key space of its own within the same revisions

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

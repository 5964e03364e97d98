//! A client of etcd's v3 API: `kvd`, or a real etcd.
//!
//! [`Client`] holds one lazy connection per endpoint and fails over when an endpoint does not answer. Reads are retried
//! on another endpoint. A write is retried only if it was certainly never sent, so it is never applied twice.
//! [`Watcher`] resumes automatically after an interruption, and [`LeaseKeeper`] keeps a lease alive until it is
//! dropped. [`Client::campaign`] and [`Client::lock`] follow etcd's recipes. The client resolves names through
//! /etc/hosts and DNS without getaddrinfo, so it works in a static binary. It has no cache.

mod client;
pub mod coalesce;
mod config;
pub mod connect;
mod election;
pub mod fetch;
mod history;
mod lag;
mod lease;
mod login;
pub mod resolve;
mod retry;
pub mod tls;
mod txn;
mod watch;

pub use client::{Client, never_sent};
pub use config::Config;
pub use connect::{Dialer, Unreachable};
pub use election::Ownership;
pub use kv_api::{
    ErrorKind, etcdserverpb as pb,
    mvccpb::{Event, KeyValue, event::EventType},
    prefix_end,
};
pub use lag::{Interruption, Lag};
pub use lease::LeaseKeeper;
pub use net_transport::tls::{ConfigError, Tls, Trust};
pub use txn::{Txn, compare, op};
pub use watch::{WatchError, WatchOptions, Watched, Watcher};

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster answered, with one of etcd's errors.
    #[error("{0}")]
    Etcd(ErrorKind),
    /// No endpoint could be reached.
    #[error("no endpoint answered, tried {tried}: {last}")]
    NoEndpoint { tried: String, last: String },
    /// The call did not finish within the request timeout. A write may still have been applied.
    #[error("no answer within {0:?}")]
    Timeout(std::time::Duration),
    /// The call failed with any other gRPC status.
    #[error("{} ({:?})", client::with_causes(.0), .0.code())]
    Status(Box<tonic::Status>),
    /// A lease was lost while something depended on it.
    #[error("lease {0:x} expired or was revoked")]
    LeaseLost(i64),
    #[error("could not watch")]
    Watch(#[from] WatchError),
}

impl Error {
    /// Returns the kind of etcd error, or `None` if this is not one of etcd's errors.
    #[must_use]
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            Self::Etcd(kind) => Some(*kind),
            _ => None,
        }
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        ErrorKind::of(&status).map_or_else(|| Self::Status(Box::new(status)), Self::Etcd)
    }
}

/// The result of a client call.
pub type Result<T> = std::result::Result<T, Error>;

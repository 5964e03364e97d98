//! A small client of the Kubernetes API, in JSON over HTTP/1.
//!
//! A [`Client`] sends requests to paths such as `/api/v1/nodes/a`. What is written is a `serde_json::Value`. What is read
//! is a `Value` too, or one of the [`objects`], which have only the fields that we use. A [`Cache`] follows a collection,
//! and [`Caches`] are those that the tasks of a node share.

mod cache;
mod client;
mod error;
pub mod objects;
#[cfg(test)]
mod tests;

pub use cache::{Cache, Caches, Snapshot};
pub use client::{Client, escape};
pub use error::Error;
pub use net_transport::Dialer;
pub use net_transport::tls::Tls;

/// A boxed future, which keeps the concrete type out of the caller's crate.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

//! A small client of the Kubernetes API, in JSON over HTTP/1.
//!
//! A [`Client`] sends requests to paths such as `/api/v1/nodes/a`. Request bodies are `serde_json::Value`s. Responses
//! are decoded to a `Value` too, or to one of the [`objects`], which have only the fields that we use. A [`Cache`]
//! follows a collection, and [`Caches`] is the set of caches that the tasks of a node share.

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

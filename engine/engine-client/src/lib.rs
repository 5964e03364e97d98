//! A client of the Docker API, for our engine of any release and for dockerd.
//!
//! [`Client`] sends a [`Request`] and turns an error status into an [`Error`]. A proxy, which passes on responses as they
//! are, sends [`Request::encode`] itself. A program without a runtime calls [`blocking_get`].
//!
//! Callers declare the few fields that they read, so a field that another engine omits or writes differently is no error.

mod client;
mod request;
mod response;

pub use client::{Client, Error, UnexpectedStatus, blocking_get};
pub use request::Request;
pub use response::{ContainerSummary, Event, Messages, error_message};

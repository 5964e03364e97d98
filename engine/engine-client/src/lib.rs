//! A client for the Docker API. It works with any release of our engine and with dockerd.
//!
//! [`Client`] sends a [`Request`] and turns an error status into an [`Error`]. A proxy that forwards responses
//! unchanged calls [`Request::encode`] and sends the result itself. A program without an async runtime calls
//! [`blocking_get`].
//!
//! Callers declare only the few fields that they read, so it does not matter if another engine omits other fields or
//! writes them differently.

mod client;
mod request;
mod response;

pub use client::{Client, Error, UnexpectedStatus, blocking_get};
pub use request::Request;
pub use response::{ContainerSummary, Event, Messages, error_message};

//! A client for fleet's HTTP API. The request and response types are in `fleet-api`.
//!
//! [`Client`] talks to a single fleetd and has a method for each API call. A caller that chooses among several daemons,
//! or forwards responses, sends a [`Request`] itself. A machine that is not yet a member uses `fleet-join`. fleetctl's
//! tests cover this crate.

mod calls;
mod client;
mod request;
mod volume_backups;

pub use client::{Client, Error};
pub use request::Request;

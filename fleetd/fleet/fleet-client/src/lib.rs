//! A client of fleet's HTTP API, whose shapes are in `fleet-api`.
//!
//! [`Client`] has one method for each call to one fleetd. A caller that chooses among several, or passes responses on,
//! sends a [`Request`] itself. A machine that is not a member yet uses `fleet-join`. The tests are fleetctl's.

mod calls;
mod client;
mod request;

pub use client::{Client, Error};
pub use request::Request;

//! The parts of [`internet_client::refusal`] that drivers use.

pub use internet_client::refusal::{Backoff, Verdict, requested_delay};

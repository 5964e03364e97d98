//! Decides how many instances a template or service should have, and explains why. This crate uses no clock, disk or
//! network.
//!
//! A [`Policy`] says how much load one instance should carry, and the [`Scaler`] divides the total load by that amount.
//! Missing data never triggers scaling: an instance without a measurement counts as idle when scaling up and as busy
//! when scaling down.

mod policy;
mod scaler;
mod target;
#[cfg(test)]
mod tests;

pub use policy::{LABEL, Policy, PolicyError, Settings, settings_of_labels};
pub use scaler::{Decision, MAX_STEP, Scaler};

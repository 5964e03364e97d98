//! Decides whether and how our image can replace the Linux of a server: the flavor, the disk, and the network to keep.
//!
//! All decisions depend only on the output of [`SURVEY`], so that output is enough to reproduce a bug.
//! `machine-takeover` acts on the decisions.

pub mod checks;
pub mod disk;
mod facts;
pub mod firewall;
pub mod network;
mod stage;
#[cfg(test)]
mod tests;

pub use facts::{Facts, SURVEY};
pub use stage::Stage;

/// Why a server cannot be taken over as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Obstacle {
    /// A description of the obstacle.
    pub message: String,
    /// What the user can do instead.
    pub hint: &'static str,
}

impl Obstacle {
    fn new(message: impl Into<String>, hint: &'static str) -> Self {
        Self { message: message.into(), hint }
    }
}

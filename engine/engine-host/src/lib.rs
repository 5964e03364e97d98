//! What the engine reads from the machine it runs on: the inputs that `engine-core` takes as arguments.
//!
//! Nothing here writes, and nothing keeps state.

pub mod clock;
pub mod devices;
pub mod host;
pub mod random;

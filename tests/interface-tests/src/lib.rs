//! Describes the public items of crates as lines of text, and compares them with the lines recorded from earlier
//! releases.
//!
//! It reads the sources, because rustdoc's JSON needs a nightly compiler and a second build. So it does not see the types
//! that are generated from `.proto` files, or whether a type is `Send`.

mod describe;
mod interface;
mod macros;
mod modules;
mod outline;
#[cfg(test)]
mod released;
mod resolve;
mod spelling;
#[cfg(test)]
mod tests;

pub use interface::Interface;
pub use modules::Sources;

//! Transfers directory trees between the client and the engine.
//!
//! The sender lists every entry, parents first, and ends the listing with an empty packet. The receiver requests the
//! content of the files that it lacks, by their position in the listing. The chunks of several files may be
//! interleaved, and an empty chunk ends a file. Then each side sends `FINISH`. The client applies ignore patterns
//! before it sends the listing.

mod kept;
mod listing;
mod receive;
mod send;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use kept::Contexts;
pub(crate) use receive::read_files;
pub(crate) use send::send_trees;

// The kinds of packets.
const STAT: i32 = 0;
const REQUEST: i32 = 1;
const DATA: i32 = 2;
const FINISH: i32 = 3;
const ERROR: i32 = 4;

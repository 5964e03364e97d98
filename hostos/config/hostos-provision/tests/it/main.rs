//! Tests of this crate's public behaviour, using real servers, disks and directory trees.

mod devices;
mod disks;
mod fetching;
mod programs;
mod rehearsal;
mod server;
mod trees;

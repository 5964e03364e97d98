//! Real managers on a real store, with machines that only report.

mod managers;
mod scale;
mod swarm;

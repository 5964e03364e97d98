//! Real managers on a real store, with machines that only report.

mod managers;
mod races;
mod scale;
mod slow;
mod swarm;

//! Tests real managers on a real store, with fake machines that only report task states.

mod managers;
mod passwords;
mod races;
mod scale;
mod slow;
mod swarm;

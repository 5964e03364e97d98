//! Tests the replicated log with openraft's own suite and with seeded cluster simulations. Deliberately injected bugs
//! verify that the simulations detect failures.

mod chaos;
mod cluster;
mod history;
mod one_way;
mod restart;
mod simulation;
mod slow;
mod suite;

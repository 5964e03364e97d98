//! Tests of `units-core` on a fake host with simulated time. They need no root privileges and start no processes.

#[path = "../../../hostos-units/tests/it/case.rs"]
mod case;
mod fake;
mod random;
mod recorded;
mod scenarios;
mod shell;
mod simulation;

//! The core on a fake host: no root, no processes, simulated time.

#[path = "../../../hostos-units/tests/it/case.rs"]
mod case;
mod fake;
mod random;
mod recorded;
mod scenarios;
mod shell;
mod simulation;

//! Tests of whole repositories, in a local directory.

mod changes;
mod faults;
mod fixtures;
mod restic;

//! Tests of whole repositories, in a local directory.

mod faults;
mod fixtures;
mod restic;

//! Compiles Docker's default seccomp policy into a compact filter, and also compiles custom [`Profile`]s.
//!
//! [`policy`] lists the system calls that are denied for a set of capabilities, and [`abi`] has their numbers on each
//! architecture. [`compile`] turns the policy into a classic BPF program of range tests, which is a tenth as long as a
//! program with one test per call. Compiling takes microseconds and happens once per start.

mod abi;
mod compile;
mod custom;
mod instruction;
mod policy;
mod profile;

use engine_shim::caps;

use abi::Abi;
pub use profile::{Profile, ProfileError};

/// Returns the filter for a container with these capabilities, packed as [`engine_shim::spec::Process::seccomp`] wants
/// it.
#[must_use]
pub fn default_filter(capabilities: &[String]) -> Vec<u64> {
    let mask = caps::mask(capabilities);
    let tables = [Abi::NATIVE, Abi::NATIVE.compat()].map(|abi| policy::table(abi, mask));
    instruction::pack(&compile::compile(&tables))
}

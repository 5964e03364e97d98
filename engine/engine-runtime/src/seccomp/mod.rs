//! System call filters: Docker's default policy, compiled to few instructions, and users' own [`Profile`]s.
//!
//! [`policy`] names what is refused for a set of capabilities, [`abi`] has each architecture's numbers; [`compile`] turns
//! it into a classic BPF program of range tests, a tenth of the length of one
//! test per call. The program is made in microseconds, once per start.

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

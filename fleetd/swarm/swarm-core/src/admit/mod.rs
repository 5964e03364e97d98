//! Checks what users request against the state, and returns what to store or Docker's error.

mod endpoint;
pub mod files;
pub mod find;
mod image;
pub mod networks;
pub mod nodes;
pub mod services;
mod settings;
mod spec;

use swarm_api::{ApiError, Version};

/// The result of a check, whose error carries Docker's status and message.
pub type Result<T> = std::result::Result<T, ApiError>;

/// Checks that an update is based on the present version.
pub fn check_version(present: &Version, given: u64) -> Result<()> {
    if present.index == given { Ok(()) } else { Err(ApiError::out_of_sequence()) }
}

fn require(condition: bool, message: impl std::fmt::Display) -> Result<()> {
    if condition { Ok(()) } else { Err(ApiError::invalid(message)) }
}

/// Returns whether `text` starts and ends with a letter or digit, and contains only letters, digits and the characters
/// in `signs`.
fn is_name(text: &str, signs: &str) -> bool {
    let alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(alphanumeric)
        && text.ends_with(alphanumeric)
        && text.chars().all(|c| alphanumeric(c) || signs.contains(c))
}

/// Checks the name of a service or network.
fn check_dns_name(name: &str) -> Result<()> {
    require(!name.is_empty(), "meta: name must be provided")?;
    require(is_name(name, "-_"), "name must be valid as a DNS name component")?;
    require(name.len() <= 63, "name must be 63 characters or fewer")
}

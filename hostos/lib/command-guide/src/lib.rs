//! Command-line aids: help pages that list basic commands first, errors that suggest the right word, and completion.
//! This crate works on clap's definitions, knows no particular program and prints nothing.

pub mod complete;
mod errors;
mod pages;

pub use errors::explain;
pub use pages::{Groups, guided, shortened};

/// The environment variable that holds the command as the user types it, such as `rmachine fleetctl`. It is set when
/// one program is called through another.
pub const CALLED_AS: &str = "RMACHINE_CALLED_AS";

/// The words that the user types for this program: `rmachine fleetctl` on a workstation, `fleetctl` on a machine.
#[must_use]
pub fn called_as(program: &str) -> String {
    std::env::var(CALLED_AS).ok().filter(|it| it.ends_with(program)).unwrap_or_else(|| program.to_owned())
}

/// Rewrites the commands in a message, such as `` `fleetctl why web` ``, to the form that this user has to type.
#[must_use]
pub fn as_called(program: &str, message: &str) -> String {
    message.replace(&format!("`{program} "), &format!("`{} ", called_as(program)))
}

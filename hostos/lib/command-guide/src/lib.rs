//! What helps a person to type a command of ours: a help page with the first commands first, errors that name the
//! right word, and completion. It knows clap's definitions and no program; nothing is printed here.

pub mod complete;
mod errors;
mod pages;

pub use errors::explain;
pub use pages::{Groups, guided};

/// Set for a program that is called through another one: the words by which the user reaches it.
pub const CALLED_AS: &str = "RMACHINE_CALLED_AS";

/// The words that the user types for this program: `rmachine fleetctl` on a workstation, `fleetctl` on a machine.
#[must_use]
pub fn called_as(program: &str) -> String {
    std::env::var(CALLED_AS).ok().filter(|it| it.ends_with(program)).unwrap_or_else(|| program.to_owned())
}

/// A message in which commands to type, such as `` `fleetctl why web` ``, are written as this user reaches them.
#[must_use]
pub fn as_called(program: &str, message: &str) -> String {
    message.replace(&format!("`{program} "), &format!("`{} ", called_as(program)))
}

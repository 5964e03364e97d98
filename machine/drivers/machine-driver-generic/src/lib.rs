//! Machines that exist already: `none` knows only a URL, `generic` is reached over ssh.
//!
//! Deliberately not here: creating or deleting hosts.

mod flags;
mod generic;
mod kind;
mod named;
mod none;
mod retry;

pub use generic::GenericDriver;
pub use kind::{GENERIC, NONE};
pub use none::NoneDriver;

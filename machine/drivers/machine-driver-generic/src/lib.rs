//! Drivers for existing machines. `none` only stores an engine's URL, and `generic` manages a host over ssh.
//!
//! These drivers never create or delete hosts.

mod flags;
mod generic;
mod kind;
mod named;
mod none;
mod retry;

pub use generic::GenericDriver;
pub use kind::{GENERIC, NONE};
pub use none::NoneDriver;

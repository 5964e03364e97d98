//! An ssh client for machines. It generates keys, pins host keys from the first connection, and passes on a command's
//! output and exit code unchanged.
//!
//! This crate knows neither stored machines nor key files. Callers pass keys as text.

mod command;
mod files;
mod keys;
mod login;
mod reverse;
mod session;
mod tunnel;

pub use command::{Exit, Pty};
pub use files::{CopyError, Files};
pub use keys::{HostKey, KeyError, KeyPair};
pub use login::LoginKey;
pub use reverse::Endpoint;
pub use session::{Session, SshError, Target};

//! Serves files of the workstation to a machine. The machine's kernel is the FUSE client, so a program there sees an
//! ordinary filesystem. [`Server`] answers requests from any transport, and holds any number of shares. [`serve`]
//! serves one share over a byte stream, as `hostos_api::directories` describes.
//!
//! The server runs as an ordinary user. It mirrors the names that the machine's kernel has cached (`nodes`), finds the
//! files behind them (`tree`), and turns inotify's events into changes that the machine replays (`session::changes`).
//!
//! The caller sets up connections, decides what may be shared, and starts and stops the server.
//!
//! A round trip costs far more than the work it requests, so a machine caches names and attributes until inotify
//! invalidates them. Every `open` still reaches the server, so content is never stale. virtiofs has no notifications.
//! Instead, a thread on the machine replays each change through the machine's own VFS, and the server answers that
//! thread's requests without touching a file.

mod export;
mod frames;
mod nodes;
mod object;
mod owner;
mod serial;
mod server;
mod session;
mod tree;
mod watch;
mod wire;

use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
pub use serial::{Change, Share, serve};
pub use server::{Handled, Server};

/// Prepares this process to be a file server. Afterwards, new files get exactly the permissions that a container
/// requests, and the limit on open files is as high as the system allows.
pub fn prepare_process() {
    umask(Mode::empty());
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the server still works with the lower limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

//! Fetches one commit of a git repository and checks it out, for build contexts and `ADD`.
//!
//! gitoxide reads packs, objects and attributes. This crate implements the network protocol itself, because gitoxide's
//! transports run the ssh program and call getaddrinfo, and the OS image has neither. Nothing is kept between fetches,
//! so there are no common commits to negotiate. A repository's hooks and filters are never run.
//!
//! All functions block, so call them on a blocking thread of a tokio runtime. Errors are messages for the user.

mod address;
mod attributes;
mod checkout;
mod dumb;
mod git_dir;
mod objects;
mod packets;
mod references;
mod remote;
mod session;
mod smart;
mod submodules;
mod transport;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

pub use address::{Address, is_context, is_repository};
pub use references::Revision;
pub use reqwest::Client as HttpClient;
use session::Session;
use transport::Server;

/// The interface that a fetch needs from its caller.
pub trait Environment {
    /// Returns an HTTP client that uses the proxies and CAs configured for `host[:port]`. The client should not follow
    /// redirects.
    fn http_client(&self, host: &str) -> Result<HttpClient, String>;

    /// A secret of the build, such as `GIT_AUTH_TOKEN`.
    fn secret(&self, id: &str) -> Result<Option<Vec<u8>>, String>;

    /// A new connection to the user's ssh agent.
    fn agent(&self) -> Option<tokio::net::UnixStream>;

    /// Reports the number of bytes received so far.
    fn progress(&self, bytes: u64);

    /// Returns the limit on the combined size of the received data and the checked-out files, in bytes.
    fn room(&self) -> u64;

    /// Returns the cancellation flag. The fetch fails soon after the flag is set.
    fn cancelled(&self) -> &AtomicBool;
}

/// Resolves an address to its current revision, and verifies its checksum. A commit ID is resolved without a request.
pub fn resolve(address: &Address, environment: &dyn Environment) -> Result<Revision, String> {
    let resolve = || {
        let reference = match references::pinned(address)? {
            Some(reference) => reference,
            None => {
                let session = Session::new(environment, &address.remote);
                let names = references::candidates(&address.reference);
                let listed = Server::connect(&session, &address.remote)?.references(&names)?;
                references::choose(listed, &address.reference)?
            }
        };
        reference.verified(&address.checksum)
    };
    resolve().map_err(|error| report(address, &error))
}

/// Fetches a revision and checks it out below the empty directory `scratch`. Returns the directory that contains the
/// checked-out files.
pub fn check_out(
    address: &Address,
    revision: &Revision,
    scratch: &Path,
    environment: &dyn Environment,
) -> Result<PathBuf, String> {
    let session = Session::new(environment, &address.remote);
    checkout::run(&session, address, revision, scratch).map_err(|error| report(address, &error))
}

fn report(address: &Address, error: &io::Error) -> String {
    format!("failed to fetch {}: {error}", address.remote)
}

/// Converts a library's error to an I/O error whose message includes the causes.
fn with_causes(error: impl std::error::Error) -> io::Error {
    io::Error::other(error_causes::with_causes(&error))
}

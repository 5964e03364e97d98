//! Fetches a release of the host image from a web server into a directory, and trusts nothing of it before the
//! signature of its manifest and the digest of each file are right.
//!
//! A release on a server is the directory that `cargo xtask release` writes, as plain files. A download that was
//! cut is continued where it ended. [`publish`] writes such directories, and the channels that machines follow.

mod address;
mod download;
mod key;
pub mod publish;
mod signing;

pub use address::{Origin, file_url, image_url};
pub use download::{Progress, client_builder, fetch, fetch_file, fetch_if, fetch_small};
pub use key::{KeyError, PublicKey};
pub use signing::{SigningKey, SigningKeyError};

/// Why a release could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    /// The client itself.
    #[error("could not set up the download")]
    Setup(#[source] reqwest::Error),
    /// No server, no answer, or one that broke off too often.
    #[error("could not fetch {url}")]
    Unreachable {
        /// What was requested.
        url: String,
        /// Why.
        #[source]
        source: reqwest::Error,
    },
    /// The server has something else to say.
    #[error("the server answers {status} for {url}")]
    Refused {
        /// What was requested.
        url: String,
        /// Its status.
        status: u16,
    },
    /// An answer that cannot be a release, such as the page of a proxy.
    #[error("{url} is not a release: {reason}")]
    NotARelease {
        /// What was requested.
        url: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Signed with another key, or changed afterwards.
    #[error("the release at {0} is not signed with the expected key")]
    Signature(String),
    /// A file that was changed or damaged on its way.
    #[error("{0} is not what the release's manifest says")]
    Damaged(String),
    /// The disk.
    #[error("could not write {}", path.display())]
    Write {
        /// Which file.
        path: std::path::PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
}

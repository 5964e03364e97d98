//! Downloads a release of the host image into a directory, verifying the manifest's signature and each file's digest
//! before anything is trusted.
//!
//! On a server, a release is the directory of plain files that `cargo xtask release` writes. An interrupted download is
//! resumed. [`publish`] writes such directories, and the channels that machines follow.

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
    /// The HTTP client could not be created.
    #[error("could not set up the download")]
    Setup(#[source] reqwest::Error),
    /// The server is unreachable or silent, or the connection broke too often.
    #[error("could not fetch {url}")]
    Unreachable {
        /// The requested URL.
        url: String,
        /// The HTTP client's error.
        #[source]
        source: reqwest::Error,
    },
    /// The server responded with an unexpected status.
    #[error("the server answers {status} for {url}")]
    Refused {
        /// The requested URL.
        url: String,
        /// The HTTP status code.
        status: u16,
    },
    /// An answer that cannot be a release, such as the page of a proxy.
    #[error("{url} is not a release: {reason}")]
    NotARelease {
        /// The requested URL.
        url: String,
        /// What is wrong with the response.
        reason: String,
    },
    /// The manifest was signed with another key, or changed after signing.
    #[error("the release at {0} is not signed with the expected key")]
    Signature(String),
    /// A file was changed or damaged in transit.
    #[error("{0} is not what the release's manifest says")]
    Damaged(String),
    /// A file could not be written.
    #[error("could not write {}", path.display())]
    Write {
        /// The file's path.
        path: std::path::PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
}

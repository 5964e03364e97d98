//! The errors of reading TLS files and endpoints.

use std::io;
use std::path::PathBuf;

/// Why a client's certificates or endpoints cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("could not read `{}`", .path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("`{}` holds no usable {what} in PEM form", .path.display())]
    Pem { path: PathBuf, what: &'static str },
    #[error("the certificate and the key do not belong together")]
    Identity(#[source] rustls::Error),
    #[error(
        "`{}` holds {kind}, which is not supported: use an ECDSA key on P-256 or P-384, an RSA key of 2048 to 8192 \
         bits, or Ed25519", .path.display()
    )]
    Key { path: PathBuf, kind: String },
    #[error("this system has no CA certificates: name a file of them")]
    NoSystemCa,
    #[error("a certificate was given without its key, or a key without its certificate")]
    HalfIdentity,
    #[error("no endpoints given")]
    NoEndpoints,
    #[error("endpoint `{0}` is not http://host:port, https://host:port, unix:///path or host:port")]
    Endpoint(String),
    #[error("endpoint `{0}` is https but no CA or client certificate was given")]
    TlsMissing(String),
}

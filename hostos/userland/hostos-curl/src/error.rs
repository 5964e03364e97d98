//! Errors with curl's messages and exit codes, because scripts check both.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a transfer failed.
#[derive(Debug, thiserror::Error)]
pub enum CurlError {
    /// The URL's scheme is not supported.
    #[error("Protocol \"{0}\" not supported or disabled in libcurl")]
    Protocol(String),
    /// The URL is malformed.
    #[error("URL using bad/illegal format or missing URL")]
    Url,
    /// The host name could not be resolved.
    #[error("Could not resolve host: {0}")]
    Resolve(String),
    /// The connection failed.
    #[error("Failed to connect to {host} port {port} after {} ms: Couldn't connect to server", after.as_millis())]
    Connect {
        /// The host that could not be reached.
        host: String,
        /// The port that could not be reached.
        port: u16,
        /// The time spent trying to connect.
        after: Duration,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The HTTP status was 400 or higher, and `--fail` was given.
    #[error("The requested URL returned error: {0}")]
    Status(u16),
    /// The response ended prematurely.
    #[error("transfer closed with {0}outstanding read data remaining")]
    Partial(String),
    /// The output could not be written.
    #[error("Failure writing output to destination")]
    Write(#[source] io::Error),
    /// A file to send could not be read.
    #[error("Failed to open {}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The operation timed out.
    #[error("{0}")]
    Timeout(String),
    /// The TLS handshake failed.
    #[error("TLS connect error: {0}")]
    Tls(String),
    /// The maximum number of redirects was exceeded.
    #[error("Maximum ({0}) redirects followed")]
    Redirects(u32),
    /// The server closed the connection without a response.
    #[error("Empty reply from server")]
    Empty,
    /// The request could not be sent.
    #[error("Send failure: {0}")]
    Send(String),
    /// The response could not be received.
    #[error("Recv failure: {0}")]
    Receive(String),
    /// The client certificate or its key could not be loaded.
    #[error("could not load PEM client certificate from {}: {reason}", path.display())]
    ClientCertificate {
        /// The path of the certificate or key.
        path: PathBuf,
        /// The reason why the file is unusable.
        reason: String,
    },
    /// The server's certificate failed verification.
    #[error(
        "SSL certificate problem: {0}\nadd its CA with --cacert or below /etc/ssl/certs, or skip verification with --insecure"
    )]
    Untrusted(String),
    /// The CA file could not be loaded.
    #[error("error setting certificate verify locations:  CAfile: {}", .0.display())]
    Authorities(PathBuf),
}

impl CurlError {
    /// Returns curl's exit code for this error.
    #[must_use]
    pub fn code(&self) -> u8 {
        match self {
            Self::Protocol(_) => 1,
            Self::Url => 3,
            Self::Resolve(_) => 6,
            Self::Connect { .. } => 7,
            Self::Partial(_) => 18,
            Self::Status(_) => 22,
            Self::Write(_) => 23,
            Self::Read { .. } => 26,
            Self::Timeout(_) => 28,
            Self::Tls(_) => 35,
            Self::Redirects(_) => 47,
            Self::Empty => 52,
            Self::Send(_) => 55,
            Self::Receive(_) => 56,
            Self::ClientCertificate { .. } => 58,
            Self::Untrusted(_) => 60,
            Self::Authorities(_) => 77,
        }
    }
}

/// Extends the public [`CurlError`] with the errors that it has no variants for: proxy failures and failures to resume.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error(transparent)]
    Curl(#[from] CurlError),
    /// The proxy URL is malformed. The error omits the URL, which may contain a password.
    #[error("Unsupported proxy syntax; write SCHEME://[USER:PASSWORD@]HOST:PORT")]
    ProxySyntax,
    #[error("Unsupported proxy scheme '{0}'; use http, https, socks5 or socks5h")]
    ProxyScheme(String),
    #[error("Could not resolve proxy: {0}")]
    ProxyName(String),
    #[error("CONNECT tunnel failed, response {0}")]
    Tunnel(u16),
    #[error("SOCKS5 proxy: {0}")]
    Socks(io::Error),
    #[error("HTTP server doesn't seem to support byte ranges. Cannot resume.")]
    Range,
}

impl TransferError {
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Curl(error) => error.code(),
            Self::ProxySyntax | Self::ProxyName(_) => 5,
            Self::ProxyScheme(_) => 7,
            Self::Range => 33,
            Self::Tunnel(_) => 56,
            Self::Socks(_) => 97,
        }
    }
}

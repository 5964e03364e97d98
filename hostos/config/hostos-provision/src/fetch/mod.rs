//! Fetches, decompresses and verifies the resources of a config. The supported schemes are http, https, tftp and data.
//!
//! It uses plain blocking sockets with deadlines, because nothing else runs on the machine yet.

mod address;
mod content;
mod http;
mod settings;
mod stream;
mod tftp;
mod unpack;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use hostos_config::{Config, Resource, data_url};

use address::Address;
pub(crate) use content::Content;
use content::Spool;
pub use http::HttpError;
pub use settings::AuthorityError;
use settings::Settings;
pub use tftp::TftpError;
pub use unpack::UnpackError;

/// How long a server may stay silent if the config sets no timeout.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
const TFTP_LIMIT: usize = 256 << 20;

/// Why a resource could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The URL's scheme is not supported.
    #[error("`{0}` is not a source that this machine can fetch from: use http, https, tftp or data")]
    Scheme(String),
    /// The data URL is invalid.
    #[error("the data URL cannot be read")]
    Data(#[source] data_url::DataUrlError),
    /// The content could not be unpacked or verified.
    #[error(transparent)]
    Unpack(#[from] UnpackError),
    /// An HTTP or HTTPS download failed.
    #[error("cannot fetch {url}")]
    Http {
        /// The resource's URL.
        url: String,
        /// The cause of the failure.
        #[source]
        source: HttpError,
    },
    /// A TFTP download failed.
    #[error("cannot fetch {url}")]
    Tftp {
        /// The resource's URL.
        url: String,
        /// The cause of the failure.
        #[source]
        source: TftpError,
    },
    /// One of the config's CA bundles is unusable.
    #[error("the certificate authority {url} cannot be used")]
    Authority {
        /// The CA bundle's URL.
        url: String,
        /// What is wrong with the bundle.
        #[source]
        source: AuthorityError,
    },
}

/// A change to the settings of every [`Fetcher`] that is created for a config.
pub(crate) type Adjust<'a> = &'a dyn Fn(Fetcher) -> Fetcher;

/// Fetches resources according to the settings of a config.
#[derive(Debug, Clone)]
pub struct Fetcher {
    settings: Settings,
    timeout: Duration,
    spool: PathBuf,
}

impl Fetcher {
    /// Creates a fetcher with a config's timeouts, proxies and CAs. The CAs are fetched now.
    ///
    /// # Errors
    /// Fails if a CA cannot be fetched or is invalid.
    pub fn new(config: &Config) -> Result<Self, FetchError> {
        let plain = |source| FetchError::Authority { url: "of the image".into(), source };
        let mut fetcher = Self {
            settings: Settings::new(config, &[]).map_err(plain)?,
            timeout: TIMEOUT,
            spool: std::env::temp_dir(),
        };
        let authorities = &config.ignition.security.tls.certificate_authorities;
        if authorities.is_empty() {
            return Ok(fetcher);
        }
        let mut bundles = Vec::new();
        for authority in authorities {
            let bundle = fetcher.fetch(authority)?.bytes().map_err(UnpackError::Keep)?;
            let named = |source| FetchError::Authority { url: shown(authority), source };
            Settings::new(config, std::slice::from_ref(&bundle)).map_err(named)?;
            bundles.push(bundle);
        }
        fetcher.settings = Settings::new(config, &bundles).map_err(plain)?;
        Ok(fetcher)
    }

    /// Sets how long a server may stay silent if the config sets no timeout.
    #[must_use]
    pub fn with_idle_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    #[deprecated = "use `with_idle_timeout`"]
    #[doc(hidden)]
    #[must_use]
    pub fn with_patience(self, timeout: Duration) -> Self {
        self.with_idle_timeout(timeout)
    }

    /// Sets the directory that holds large content until it is written.
    #[must_use]
    pub fn with_spool(mut self, directory: impl Into<PathBuf>) -> Self {
        self.spool = directory.into();
        self
    }

    /// The bytes of a resource, unpacked and verified.
    pub(crate) fn fetch(&self, resource: &Resource) -> Result<Content, FetchError> {
        let source = resource.source.as_deref().unwrap_or_default();
        let spool = || Spool::new(self.spool.clone());
        let scheme = source.split(':').next().unwrap_or_default().to_ascii_lowercase();
        match scheme.as_str() {
            "" => Ok(unpack::unpack(&b""[..], resource, spool())?),
            "data" => {
                let bytes = data_url::decode(source).map_err(FetchError::Data)?;
                Ok(unpack::unpack(bytes.as_slice(), resource, spool())?)
            }
            "http" | "https" => {
                let request = http::Request {
                    url: source,
                    headers: &resource.http_headers,
                    settings: &self.settings,
                    timeout: self.timeout,
                };
                let got = request.get(|body| unpack::unpack(body, resource, spool()));
                got.map_err(|source| FetchError::Http { url: shown(resource), source })
            }
            "tftp" => {
                let bytes =
                    self.tftp(source).map_err(|source| FetchError::Tftp { url: shown(resource), source })?;
                Ok(unpack::unpack(bytes.as_slice(), resource, spool())?)
            }
            _ => Err(FetchError::Scheme(shown(resource))),
        }
    }

    fn tftp(&self, url: &str) -> Result<Vec<u8>, TftpError> {
        let address = Address::parse(url)
            .ok_or_else(|| TftpError::Transfer(std::io::Error::from(std::io::ErrorKind::InvalidInput)))?;
        tftp::read(&address, TFTP_LIMIT, Instant::now() + self.settings.total.unwrap_or(self.timeout))
    }
}

/// Formats a source for messages, removing any password and shortening a data URL.
fn shown(resource: &Resource) -> String {
    let source = resource.source.as_deref().unwrap_or_default();
    match Address::parse(source) {
        Some(address) => address.to_string(),
        None => source.chars().take(40).collect(),
    }
}

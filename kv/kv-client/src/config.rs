//! The client's endpoints and call settings. This module opens no connections.

use std::time::Duration;

use http::HeaderValue;

use crate::{Tls, connect::Dialer};

/// How to reach a cluster.
#[derive(Debug, Clone)]
pub struct Config {
    /// The endpoints, each as `http://host:port`, `https://host:port`, `unix:///path`, or `host:port` (https if `tls`
    /// is set).
    pub endpoints: Vec<String>,
    /// The TLS settings, which https endpoints require.
    pub tls: Option<Tls>,
    /// The token sent with each call. See [`crate::Client::log_in`].
    pub token: Option<HeaderValue>,
    /// The timeout for opening a connection. The default is 2 s.
    pub connect_timeout: Duration,
    /// The timeout for one call, including retries on other endpoints. The default is 5 s.
    pub request_timeout: Duration,
    /// A custom way to open connections instead of plain TCP, for example in a simulation. For https, TLS runs over the
    /// dialer's connections.
    pub dialer: Option<Dialer>,
}

impl Config {
    /// Creates a configuration for these endpoints, with default timeouts and no TLS.
    pub fn new<S: Into<String>>(endpoints: impl IntoIterator<Item = S>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            token: None,
            connect_timeout: scaled_timeout::scaled(Duration::from_secs(2)),
            request_timeout: scaled_timeout::scaled(Duration::from_secs(5)),
            dialer: None,
        }
    }

    /// Enables TLS with these settings.
    #[must_use]
    pub fn with_tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }
}

//! Where the cluster is and how calls are made. Connects to nothing.

use std::time::Duration;

use http::HeaderValue;

use crate::{Tls, connect::Dialer};

/// How to reach a cluster.
#[derive(Debug, Clone)]
pub struct Config {
    /// `http://host:port`, `https://host:port`, `unix:///path`, or `host:port` (https when `tls` is given).
    pub endpoints: Vec<String>,
    /// Needed for https endpoints.
    pub tls: Option<Tls>,
    /// Shown with each call; see [`crate::Client::log_in`].
    pub token: Option<HeaderValue>,
    /// To open a connection. Default 2 s.
    pub connect_timeout: Duration,
    /// For one call, including tries on other endpoints. Default 5 s.
    pub request_timeout: Duration,
    /// Opens TCP connections in the system's place, such as those of a simulation. For https, TLS runs over them.
    pub dialer: Option<Dialer>,
}

impl Config {
    /// These endpoints, without TLS, with default timeouts.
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

    /// The same with TLS.
    #[must_use]
    pub fn with_tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }
}

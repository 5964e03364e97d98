//! HTTP responses as values.

use std::sync::Arc;

use serde_json::Value;

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The media type of the body.
    pub media: &'static str,
    /// The body.
    pub body: Arc<[u8]>,
}

impl Answer {
    pub(crate) fn text(status: u16, text: impl Into<String>) -> Self {
        Self { status, media: "text/plain", body: text.into().into_bytes().into() }
    }

    pub(crate) fn not_found() -> Self {
        Self::text(404, "404 page not found\n")
    }

    pub(crate) fn ignition(text: impl Into<String>) -> Self {
        Self { media: "application/vnd.coreos.ignition+json", ..Self::text(200, text) }
    }

    pub(crate) fn json(value: &Value) -> Self {
        Self::ignition(value.to_string())
    }

    pub(crate) fn binary(body: Arc<[u8]>) -> Self {
        Self { status: 200, media: "application/octet-stream", body }
    }

    /// Formats the status line and the headers.
    #[must_use]
    pub fn head(&self) -> String {
        let reason = match self.status {
            200 => "OK",
            403 => "Forbidden",
            404 => "Not Found",
            410 => "Gone",
            _ => "Error",
        };
        format!(
            "HTTP/1.1 {} {reason}\r\nContent-Type: {}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            self.status,
            self.media,
            self.body.len()
        )
    }
}

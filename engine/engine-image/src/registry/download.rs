//! Files fetched over HTTP for `ADD URL`, `docker import URL` and remote build contexts.
//!
//! Downloads use the same TLS, name resolution and redirect rules as registries, but never send credentials.

use bytes::Bytes;
use reqwest::header;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use super::http::{Http, Response, parse_url};
use super::{Registry, registry_error, transport};
use crate::error::Result;

/// The maximum number of bytes of an error response's body that are shown to the user.
const SHOWN: usize = 16 << 10;

/// A download in progress.
pub struct Download {
    response: Response,
    /// The expected size in bytes, or 0 if the server does not declare it.
    pub total: u64,
    /// The file name, from the end of the URL's path or from the server. May be empty.
    pub name: String,
    /// The modification time, in seconds since 1970.
    pub modified: Option<i64>,
}

impl Registry {
    /// Returns an HTTP client with the proxies and certificates configured for `host[:port]`. It is meant for
    /// HTTP-based protocols other than the registry protocol.
    pub fn http_client(&self, host: &str) -> Result<reqwest::Client> {
        // Check the proxies now. The returned client's requests are not checked individually, and must not bypass an
        // unusable proxy.
        let routes = super::proxy::Routes::new(&self.inner.config.proxies, host);
        for scheme in ["https", "http"] {
            let url = parse_url(&format!("{scheme}://{host}"))?;
            routes.proxy_for(&url).map_err(|reason| super::registry_error(reason, 500))?;
        }
        self.client(&super::Endpoint { url: format!("https://{host}"), host: host.to_owned(), verify: true })
    }

    /// Requests a file, and returns once the response headers have arrived.
    pub async fn download(&self, address: &str) -> Result<Download> {
        let url = parse_url(address)?;
        let host = url.host_str().unwrap_or_default().to_owned();
        let client = transport::client(&host, &self.inner.config, true)?;
        let routes = super::proxy::Routes::new(&self.inner.config.proxies, &host);
        let http = Http { client, routes, may_be_on_workstation: false, timing: self.timing };
        let response = http.send(http.client.get(url.clone())).await?;
        let status = response.status();
        if status.as_u16() >= 400 {
            let body = response.bytes(SHOWN).await.unwrap_or_default();
            let text = String::from_utf8_lossy(&body).trim().to_owned();
            let code = if status.is_client_error() { status.as_u16() } else { 500 };
            return Err(registry_error(
                format!("failed to GET {address} with status {status}: {text}"),
                code,
            ));
        }
        let name = name_of(url.path(), response.header(header::CONTENT_DISPOSITION));
        let modified = response.header(header::LAST_MODIFIED).and_then(parse_date);
        Ok(Download {
            total: response.content_length().unwrap_or(0),
            name,
            modified: modified.map(OffsetDateTime::unix_timestamp),
            response,
        })
    }
}

impl Download {
    /// Returns the next chunk, or `None` at the end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>> {
        self.response.chunk().await
    }

    /// Whether the server has applied gzip as the `Content-Encoding`. If so, `chunk` returns data that is still
    /// compressed.
    pub fn is_gzip_encoded(&self) -> bool {
        let encoding = self.response.headers().get(header::CONTENT_ENCODING);
        encoding.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip"))
    }
}

/// Chooses a download's file name from the last path segment, falling back to the Content-Disposition header.
fn name_of(path: &str, disposition: Option<&str>) -> String {
    let last = |text: &str| match text.rsplit('/').next() {
        Some("." | "..") | None => String::new(),
        Some(name) => name.to_owned(),
    };
    let from_path = last(&unescape(path));
    if !from_path.is_empty() {
        return from_path;
    }
    let parameters = disposition.into_iter().flat_map(|text| text.split(';').skip(1));
    let file = parameters.filter_map(|pair| pair.trim().split_once('=')).find(|(key, _)| *key == "filename");
    file.map(|(_, value)| last(value.trim().trim_matches('"'))).unwrap_or_default()
}

/// Parses a date in one of HTTP's three formats. Also accepts the email format and the zone `UTC`, which some servers
/// send.
fn parse_date(text: &str) -> Option<OffsetDateTime> {
    let text = &text.replace(" UTC", " GMT");
    let of_http = httpdate::parse_http_date(text).map(OffsetDateTime::from);
    of_http.or_else(|_| OffsetDateTime::parse(text, &Rfc2822)).ok()
}

fn unescape(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.as_bytes().iter();
    while let Some(&byte) = bytes.next() {
        let rest = bytes.as_slice();
        let hex = |at: usize| rest.get(at).and_then(|b| char::from(*b).to_digit(16));
        match (byte, hex(0), hex(1)) {
            (b'%', Some(high), Some(low)) => {
                out.push((high * 16 + low) as u8);
                bytes.nth(1);
            }
            _ => out.push(byte),
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_in_all_formats() {
        for text in [
            "Fri, 02 Jan 1970 00:00:00 GMT",
            "Friday, 02-Jan-70 00:00:00 GMT",
            "Friday, 02-Jan-70 00:00:00 UTC",
            "2 Jan 1970 01:00:00 +0100",
        ] {
            assert_eq!(parse_date(text).map(OffsetDateTime::unix_timestamp), Some(86_400), "{text}");
        }
    }

    #[test]
    fn names_of_files() {
        assert_eq!(name_of("/a/b%20c.tar", None), "b c.tar");
        assert_eq!(name_of("/", Some("attachment; filename=\"x.bin\"")), "x.bin");
        assert_eq!(name_of("/a/", Some("attachment; filename=../../etc/passwd")), "passwd");
        assert_eq!(name_of("/a/..", None), "");
        assert_eq!(name_of("/%2e%2e%2fx%", None), "x%");
    }
}

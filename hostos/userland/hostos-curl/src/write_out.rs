//! Implements `--write-out`, which prints a user-defined summary of a finished transfer.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hyper::HeaderMap;

use crate::error::TransferError;

/// The facts about a transfer that `--write-out` can print.
#[derive(Debug)]
pub(crate) struct Stats {
    pub(crate) start: Instant,
    pub(crate) method: String,
    /// The URL as it was given on the command line.
    given: String,
    pub(crate) index: usize,
    pub(crate) url: String,
    pub(crate) request_headers: HeaderMap,
    pub(crate) headers: HeaderMap,
    pub(crate) version: &'static str,
    /// The target of the last redirect, if it was not followed.
    pub(crate) redirect_url: String,
    pub(crate) redirects: u32,
    pub(crate) status: u16,
    pub(crate) content_type: String,
    pub(crate) received: u64,
    pub(crate) header_bytes: usize,
    pub(crate) remote: Option<SocketAddr>,
    pub(crate) file: String,
    pub(crate) resolved: Option<Duration>,
    pub(crate) connected: Option<Duration>,
    pub(crate) secured: Option<Duration>,
    pub(crate) started: Option<Duration>,
    pub(crate) total: Duration,
    pub(crate) code: u8,
    pub(crate) error: String,
}

impl Stats {
    pub(crate) fn new(url: &str) -> Self {
        Self {
            start: Instant::now(),
            method: String::new(),
            given: url.to_owned(),
            index: 0,
            url: url.to_owned(),
            request_headers: HeaderMap::new(),
            headers: HeaderMap::new(),
            version: "0",
            redirect_url: String::new(),
            redirects: 0,
            status: 0,
            content_type: String::new(),
            received: 0,
            header_bytes: 0,
            remote: None,
            file: String::new(),
            resolved: None,
            connected: None,
            secured: None,
            started: None,
            total: Duration::ZERO,
            code: 0,
            error: String::new(),
        }
    }

    pub(crate) fn end(&mut self, outcome: &Result<(), TransferError>) {
        self.total = self.start.elapsed();
        if let Err(error) = outcome {
            self.code = error.code();
            self.error = error.to_string();
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        let seconds = |time: Option<Duration>| format!("{:.6}", time.unwrap_or_default().as_secs_f64());
        let speed = || {
            let seconds = self.total.as_secs_f64();
            if seconds > 0.0 { format!("{:.0}", self.received as f64 / seconds) } else { "0".into() }
        };
        Some(match name {
            "http_code" | "response_code" => format!("{:03}", self.status),
            "http_version" => self.version.into(),
            "method" => self.method.clone(),
            "scheme" => self.url.split(':').next().unwrap_or_default().to_ascii_uppercase(),
            "url" => self.given.clone(),
            "urlnum" => self.index.to_string(),
            "referer" => header(&self.request_headers, "referer"),
            "num_headers" => self.headers.len().to_string(),
            "url_effective" => self.url.clone(),
            "redirect_url" => self.redirect_url.clone(),
            "num_redirects" => self.redirects.to_string(),
            "num_connects" => (u32::from(self.connected.is_some()) + self.redirects).to_string(),
            "content_type" => self.content_type.clone(),
            "size_download" => self.received.to_string(),
            "size_header" => self.header_bytes.to_string(),
            "speed_download" => speed(),
            "remote_ip" => self.remote.map(|remote| remote.ip().to_string()).unwrap_or_default(),
            "remote_port" => self.remote.map_or(0, |remote| remote.port()).to_string(),
            "filename_effective" => self.file.clone(),
            "time_namelookup" => seconds(self.resolved),
            "time_connect" => seconds(self.connected),
            "time_appconnect" => seconds(self.secured),
            "time_pretransfer" => seconds(self.secured.or(self.connected)),
            "time_starttransfer" => seconds(self.started),
            "time_total" => seconds(Some(self.total)),
            "exitcode" => self.code.to_string(),
            "errormsg" => self.error.clone(),
            "ssl_verify_result" => u8::from(self.code == 60).to_string(),
            _ => return None,
        })
    }

    /// Expands `format`. Returns the text and the names of unknown variables.
    fn text(&self, format: &str) -> (String, Vec<String>) {
        let mut text = String::new();
        let mut unknown = Vec::new();
        let mut rest = format;
        while let Some(at) = rest.find(['%', '\\']) {
            text.push_str(&rest[..at]);
            rest = &rest[at..];
            if let Some(after) = rest.strip_prefix("%%") {
                text.push('%');
                rest = after;
            } else if let Some((name, after)) = braced(rest, "%{") {
                match self.variable(name) {
                    None if name == "onerror" && self.code == 0 => return (text, unknown),
                    None if name == "onerror" => {}
                    Some(value) => text.push_str(&value),
                    None => unknown.push(name.to_owned()),
                }
                rest = after;
            } else if let Some((name, after)) = braced(rest, "%header{") {
                text.push_str(&header(&self.headers, name));
                rest = after;
            } else if let Some((_, after)) = braced(rest, "%output{").or(braced(rest, "%time{")) {
                unknown.push(rest[..rest.len() - after.len()].to_owned());
                rest = after;
            } else if let Some(after) = rest.strip_prefix('\\') {
                let mut chars = after.chars();
                match chars.next() {
                    Some('n') => text.push('\n'),
                    Some('r') => text.push('\r'),
                    Some('t') => text.push('\t'),
                    Some(other) => text.extend(['\\', other]),
                    None => text.push('\\'),
                }
                rest = chars.as_str();
            } else {
                text.push('%');
                rest = &rest[1..];
            }
        }
        text.push_str(rest);
        (text, unknown)
    }
}

/// Returns the text between `start` and the closing brace, and the text after the brace.
fn braced<'a>(text: &'a str, start: &str) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(start)?.split_once('}')
}

fn header(headers: &HeaderMap, name: &str) -> String {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).unwrap_or_default()
}

/// Prints the summary of a transfer. If `format` is `@FILE`, the format is read from that file.
pub(crate) fn write(format: &str, stats: &Stats) {
    let format = match format.strip_prefix('@').map(|file| crate::request::read(file.as_ref())) {
        Some(Ok(bytes)) => String::from_utf8_lossy(&bytes).replace(['\r', '\n'], ""),
        Some(Err(error)) => return eprintln!("curl: --write-out: {error}"),
        None => format.to_owned(),
    };
    let (text, unknown) = stats.text(&format);
    for name in unknown {
        eprintln!("curl: unknown --write-out variable: '{name}'");
    }
    let mut out = io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_escapes_and_signs() {
        let mut stats = Stats::new("http://a/");
        stats.status = 204;
        let (text, unknown) = stats.text("%{http_code} 100%% %{x}%{scheme}\\n%");
        assert_eq!(text, "204 100% HTTP\n%");
        assert_eq!(unknown, ["x"]);
        assert_eq!(Stats::new("").text("%{http_code}").0, "000");
    }
}

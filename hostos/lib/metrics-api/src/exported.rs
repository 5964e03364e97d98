//! Locates and selects the metrics that workloads export in Prometheus' text format.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ParseError;

/// The sum of the selected series.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Exported {
    /// The sum, which is always finite.
    pub value: f64,
    /// Whether the metric is a counter, whose rate matters rather than its value.
    pub counter: bool,
}

/// The address of a metrics page on an instance's loopback, as `:PORT/PATH`. It has no host, so it cannot be used to
/// make one machine send requests to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    text: String,
}

impl Endpoint {
    /// Returns the endpoint as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the port and path, with `%i` replaced by `instance`. Returns `None` if the port is then invalid.
    pub fn of_instance(&self, instance: &str) -> Option<(u16, String)> {
        let text = self.text.strip_prefix(':')?.replace("%i", instance);
        let (port, path) = text.split_once('/').unwrap_or((&text, "metrics"));
        Some((port.parse().ok().filter(|port| *port > 0)?, format!("/{path}")))
    }
}

impl FromStr for Endpoint {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let endpoint = Self { text: text.to_owned() };
        let is_valid =
            endpoint.of_instance("1").is_some() && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid
            .then_some(endpoint)
            .ok_or_else(|| ParseError::new(text, "a port and path such as :8080/metrics"))
    }
}

/// A selector of series: `name` or `name{label="value",...}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    text: String,
}

impl Selector {
    /// Returns the selector as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Adds up the matching series of a page; `None` if it has none.
    pub fn find_in(&self, page: &str) -> Option<Exported> {
        let wanted = Line::parse(&self.text)?;
        let lines = page.lines().map(str::trim).filter(|line| line.starts_with(wanted.name));
        let value = lines
            .filter_map(Line::parse)
            .filter(|line| {
                line.name == wanted.name && wanted.labels.iter().all(|it| line.labels.contains(it))
            })
            .filter_map(|line| line.rest.split_whitespace().next()?.parse::<f64>().ok())
            .filter(|value| value.is_finite())
            .reduce(|sum, value| sum + value)?;
        value.is_finite().then(|| Exported { value, counter: is_counter(wanted.name, page) })
    }
}

impl FromStr for Selector {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        match Line::parse(text) {
            Some(Line { rest: "", .. }) => Ok(Self { text: text.to_owned() }),
            _ => Err(ParseError::new(text, r#"a metric such as jobs or http_requests_total{code="200"}"#)),
        }
    }
}

/// Returns whether a metric is a counter. If the page has no `# TYPE` line for `name`, the name's suffix decides. The
/// series of a histogram and OpenMetrics' counters need this fallback, because their `# TYPE` line uses a different
/// name.
fn is_counter(name: &str, page: &str) -> bool {
    let prefix = format!("# TYPE {name} ");
    match page.lines().find_map(|line| line.trim().strip_prefix(&prefix)) {
        Some("counter") => true,
        Some("gauge") => false,
        _ => ["_total", "_count", "_sum", "_bucket"].iter().any(|suffix| name.ends_with(suffix)),
    }
}

struct Line<'a> {
    name: &'a str,
    /// The labels' names and values. The values are still escaped.
    labels: Vec<(&'a str, &'a str)>,
    rest: &'a str,
}

impl<'a> Line<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (name, rest) = identifier(text)?;
        let mut labels = Vec::new();
        let Some(mut rest) = rest.strip_prefix('{') else { return Some(Self { name, labels, rest }) };
        loop {
            rest = rest.trim_start_matches([',', ' ']);
            if let Some(rest) = rest.strip_prefix('}') {
                return Some(Self { name, labels, rest });
            }
            let (label, after) = identifier(rest)?;
            let (value, after) = quoted(after.strip_prefix('=')?)?;
            labels.push((label, value));
            rest = after;
        }
    }
}

fn identifier(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':').unwrap_or(text.len());
    (end > 0).then(|| (&text[..end], text[end..].trim_start()))
}

fn quoted(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    text.trim_start().strip_prefix('"')?.split_once(|c| {
        let ends = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        ends
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"# TYPE hits counter
hits{code="200",path="/a \"} 9"} 1 1700000000000
hits{path="\\",code="200",} 2e1
hits{code="500"} 300
hits{code="404"} NaN
hits_other 4000
# TYPE thread_count gauge
thread_count 7
latency_count 8
jobs 0.5"#;

    #[test]
    fn matching_series_are_added_up() {
        for (selector, expected) in [
            ("hits", Some((321.0, true))),
            (r#"hits{code="200"}"#, Some((21.0, true))),
            (r#"hits{code="404"}"#, None),
            ("hit", None),
            ("thread_count", Some((7.0, false))),
            ("latency_count", Some((8.0, true))),
            ("jobs", Some((0.5, false))),
        ] {
            let found = selector.parse::<Selector>().unwrap().find_in(PAGE);
            assert_eq!(found.map(|it| (it.value, it.counter)), expected, "{selector}");
        }
        for text in ["", "rate(hits[1m])", "hits{", "hits{a=b}", r#"hits{a!="b"}"#, "hits=3"] {
            assert!(text.parse::<Selector>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_endpoint_has_a_port_and_no_host() {
        let expand = |text: &str| text.parse::<Endpoint>().ok()?.of_instance("12");
        assert_eq!(expand(":80"), Some((80, "/metrics".into())));
        assert_eq!(expand(":80%i/a/b"), Some((8012, "/a/b".into())));
        for text in ["", ":0", ":65536", "db:80", "http://db/metrics", ":80/a b", ":9000%i"] {
            assert_eq!(expand(text), None, "{text}");
        }
    }
}

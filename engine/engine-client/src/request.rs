//! Builds a request and encodes its API version, path, query and filters.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use url::form_urlencoded;

use crate::Error;

const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'_').remove(b'-').remove(b'.').remove(b':');

/// A request that can be sent again, or to several engines.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Request {
    pub method: Method,
    /// The version prefix, such as `/v1.41`. Empty for the engine's own version.
    pub version: String,
    /// The path, without percent-encoding or a query.
    pub path: String,
    pub query: Vec<(String, String)>,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Request {
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self { method, path: path.into(), ..Self::default() }
    }

    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    pub fn post(path: impl Into<String>) -> Self {
        Self::new(Method::POST, path)
    }

    /// Creates the request that `docker inspect` sends for a container.
    pub fn inspect(id: &str) -> Self {
        Self::get(format!("/containers/{id}/json"))
    }

    /// The value of a query parameter; empty if there is none.
    pub fn parameter(&self, name: &str) -> &str {
        self.query.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Reads a query parameter as a boolean, by the engine's rules.
    pub fn flag(&self, name: &str) -> bool {
        engine_api::query::is_true(self.parameter(name))
    }

    /// Replaces a query parameter; the empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) {
        self.query.retain(|(key, _)| key != name);
        self.query.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
    }

    /// Returns the request with a query parameter replaced, as by [`Request::set`].
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.set(name, value);
        self
    }

    /// Adds the parameters of an encoded query.
    pub fn with_query(mut self, query: &str) -> Self {
        self.query.extend(form_urlencoded::parse(query.as_bytes()).into_owned());
        self
    }

    /// Sets the filters of a list or events request. Each filter is a key with its values.
    pub fn with_filters(self, filters: &[(&str, &[&str])]) -> Self {
        let filters: BTreeMap<_, _> = filters.iter().copied().collect();
        self.with("filters", &serde_json::json!(filters).to_string())
    }

    /// Replaces the body by this JSON text.
    pub fn set_json(&mut self, text: impl Into<Bytes>) {
        self.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.body = text.into();
    }

    /// Encodes the request for sending.
    pub fn encode(&self) -> Result<http::Request<Bytes>, Error> {
        let mut target = format!("{}{}", self.version, utf8_percent_encode(&self.path, RESERVED));
        if !self.query.is_empty() {
            target.push('?');
            target += &form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.query).finish();
        }
        let mut request = http::Request::new(self.body.clone());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = target.parse()?;
        *request.headers_mut() = self.headers.clone();
        request.headers_mut().insert(header::HOST, HeaderValue::from_static("docker"));
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(request: &Request) -> String {
        request.encode().unwrap().uri().to_string()
    }

    #[test]
    fn a_name_cannot_add_a_query() {
        assert_eq!(target(&Request::inspect("a?force=1")), "/containers/a%3Fforce%3D1/json");
        assert_eq!(target(&Request::get("/images/r:5000/a_b-c.d/json")), "/images/r:5000/a_b-c.d/json");
    }

    #[test]
    fn parameters_keep_their_order_and_their_repetitions() {
        let mut request = Request::post("/build").with_query("t=a&q=1&t=b%26c&pull=").with("q", "");
        request.version = "/v1.41".into();
        assert_eq!(target(&request), "/v1.41/build?t=a&t=b%26c&pull=");
    }

    #[test]
    fn filters_are_lists_in_json() {
        let request = Request::get("/events").with_filters(&[("type", &["a", "b"]), ("label", &["k=\"v"])]);
        assert_eq!(request.parameter("filters"), r#"{"label":["k=\"v"],"type":["a","b"]}"#);
    }
}

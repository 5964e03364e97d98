//! An HTTP client that sends v2 requests to any member that responds.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{
    HeaderMap, HeaderValue, Method, Request,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use kv_client::{
    Tls, Trust,
    fetch::{FORM, send},
};
use serde_json::Value;

use super::{Args, CliError};
use crate::password;

const DEFAULT: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";
/// The client's timeout for a long poll. The server ends polls after some minutes.
const MAX_POLL: Duration = Duration::from_secs(3600);

/// The body of a request.
pub(super) enum Body {
    Nothing,
    Form(Vec<(&'static str, String)>),
    Json(Value),
}

/// An HTTP response with any status.
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) text: String,
}

impl Answer {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    /// Returns the response's JSON, or an error if the status is not a success.
    pub(super) fn good(&self) -> Result<Value, CliError> {
        let json = self.json();
        if (200..300).contains(&self.status) {
            return Ok(json);
        }
        let message = json.get("message").and_then(Value::as_str);
        let text = match (json.get("errorCode"), message) {
            (Some(code), message) => {
                let message = message.unwrap_or_default();
                let cause = json["cause"].as_str().unwrap_or_default();
                format!("{code}: {message} ({cause}) [{}]", json["index"])
            }
            (None, Some(message)) => message.to_owned(),
            (None, None) => format!("the server answers {}: {}", self.status, self.text.trim()),
        };
        Err(CliError { json: Some(self.text.trim().to_owned()), ..CliError::new(CliError::SERVER, text) })
    }
}

#[derive(Clone)]
pub(super) struct Client {
    endpoints: Vec<String>,
    tls: Option<Tls>,
    authorization: Option<HeaderValue>,
    timeout: Duration,
    total: Duration,
}

impl Client {
    pub(super) fn new(args: &Args) -> Result<Self, CliError> {
        let given = [&args.endpoints, &args.endpoint, &args.peers];
        let given = given.into_iter().flatten().find(|text| !text.is_empty());
        let endpoints = given.map_or(DEFAULT, String::as_str).split(',').map(|endpoint| {
            let endpoint = endpoint.trim().trim_end_matches('/');
            if endpoint.contains("://") { endpoint.to_owned() } else { format!("http://{endpoint}") }
        });
        let endpoints: Vec<String> = endpoints.collect();
        let failed = |error: kv_client::ConfigError| CliError::arguments(error.to_string());
        let own = match (&args.cert_file, &args.key_file) {
            (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
            (None, None) => None,
            _ => {
                return Err(CliError::arguments("--cert-file and --key-file must both be given, or neither"));
            }
        };
        let tls = match endpoints.iter().any(|endpoint| endpoint.starts_with("https://")) {
            true => Some(
                Tls::new(args.ca_file.as_deref().map_or(Trust::System, Trust::Ca), own).map_err(failed)?,
            ),
            false => None,
        };
        let authorization = match &args.username {
            None => None,
            Some(user) => {
                let shown = if user.contains(':') {
                    user.clone()
                } else {
                    let password =
                        password::read_hidden("Password: ").map_err(|why| CliError::arguments(why.text))?;
                    format!("{user}:{password}")
                };
                HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(shown))).ok()
            }
        };
        Ok(Self { endpoints, tls, authorization, timeout: args.timeout, total: args.total_timeout })
    }

    /// Switches the client to the URLs that the members publish.
    pub(super) async fn synced(self) -> Result<Self, CliError> {
        let members = self.call(Method::GET, "/v2/members", Body::Nothing).await;
        let members = members.map_err(|failure| CliError { code: CliError::CONNECTION, ..failure })?.json();
        let published = members["members"].as_array().into_iter().flatten();
        let urls = published.flat_map(|member| member["clientURLs"].as_array().into_iter().flatten());
        let endpoints: Vec<String> = urls.filter_map(|url| url.as_str().map(str::to_owned)).collect();
        if endpoints.is_empty() {
            let text = "no endpoints available: no member publishes client URLs; try --no-sync";
            return Err(CliError::new(CliError::SERVER, text));
        }
        Ok(Self { endpoints, ..self })
    }

    /// Sends a request to each member in turn until one responds.
    pub(super) async fn call(&self, method: Method, path: &str, body: Body) -> Result<Answer, CliError> {
        let requested = self.request_any(&method, path, &body, self.timeout);
        match tokio::time::timeout(self.total, requested).await {
            Ok(answer) => answer,
            Err(_) => Err(CliError::new(CliError::SERVER, "context deadline exceeded")),
        }
    }

    /// Sends a long-poll request to each member in turn until one responds.
    pub(super) async fn wait(&self, path: &str) -> Result<Answer, CliError> {
        self.request_any(&Method::GET, path, &Body::Nothing, MAX_POLL).await
    }

    async fn request_any(
        &self,
        method: &Method,
        path: &str,
        body: &Body,
        limit: Duration,
    ) -> Result<Answer, CliError> {
        let mut errors = Vec::new();
        for endpoint in &self.endpoints {
            match self.send_request(method, &format!("{endpoint}{path}"), body, limit).await {
                // That member has no leader, or fails for another reason of its own.
                Ok(answer) if answer.status >= 500 => errors.push(answer.text.trim().to_owned()),
                Ok(answer) => return Ok(answer),
                Err(error) => errors.push(error),
            }
        }
        let errors = errors.iter().enumerate().map(|(at, error)| format!("; error #{at}: {error}"));
        let text = "client: etcd cluster is unavailable or misconfigured";
        Err(CliError::new(CliError::SERVER, format!("{text}{}", errors.collect::<String>())))
    }

    /// Sends a request to one URL.
    pub(super) async fn send_request(
        &self,
        method: &Method,
        url: &str,
        body: &Body,
        limit: Duration,
    ) -> Result<Answer, String> {
        let (kind, text) = match body {
            Body::Nothing => (FORM, String::new()),
            Body::Form(fields) => (FORM, form(fields)),
            Body::Json(value) => ("application/json", value.to_string()),
        };
        let mut request = Request::new(text);
        *request.method_mut() = method.clone();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        let answer = send(url, request, self.tls.as_ref(), limit).await;
        answer
            .map(|(status, headers, text)| Answer { status, headers, text })
            .map_err(|error| error.to_string())
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }
}

/// URL-encodes fields for a form or a query string.
pub(super) fn form(fields: &[(&'static str, String)]) -> String {
    let fields = fields.iter().map(|(name, value)| format!("{name}={}", escaped(value, "")));
    fields.collect::<Vec<_>>().join("&")
}

/// Percent-encodes text, except for the characters in `kept`.
pub(super) fn escaped(text: &str, kept: &str) -> String {
    let plain =
        |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || kept.as_bytes().contains(&byte);
    text.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}

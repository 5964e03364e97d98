//! Talking to one repository of one registry: the endpoint that answers, the token it wants, its errors.

use std::collections::HashMap;
use std::time::Duration;

use reqwest::{Method, RequestBuilder, Response, StatusCode, header};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::auth::{Auth, Challenge, challenge};
use super::{Endpoint, Registry, registry_error};
use crate::error::{ImageError, Result};

const TIMEOUT: Duration = Duration::from_secs(60);
const LARGEST_ANSWER: usize = 4 << 20;
/// Characters shown of a response that is not a registry's.
const LONGEST_PAGE: usize = 1000;
/// What users of registries with passwords search for when they forgot to log in.
pub(super) const NO_CREDENTIALS: &str = "no basic auth credentials";
const DENIED: &str = "denied: requested access to the resource is denied";

/// A repository at an endpoint that answered.
pub(super) struct Session {
    client: reqwest::Client,
    pub endpoint: Endpoint,
    repository: String,
    auth: Auth,
    /// What we want to do: `pull` or `pull,push`; without a repository, a whole scope.
    actions: String,
    /// What `/v2/` demanded. Answered from the first request on: some registries say of a repository that they
    /// have it only to those whom they know.
    challenge: Option<Challenge>,
    /// By the repository that a layer is to be mounted from, empty for all other requests. A token for a source
    /// that this user may not read is refused, which must not end the push.
    authorizations: Mutex<HashMap<String, String>>,
    /// For a login: the token that stands for the password from now on.
    login: Option<Mutex<String>>,
}

#[derive(Deserialize)]
struct Token {
    #[serde(default)]
    token: String,
    #[serde(default)]
    access_token: String,
    #[serde(default)]
    refresh_token: String,
}

#[derive(Deserialize)]
struct Errors {
    #[serde(default)]
    errors: Vec<ErrorItem>,
}

#[derive(Deserialize)]
struct ErrorItem {
    #[serde(default, alias = "Code")]
    code: String,
    #[serde(default, alias = "Message")]
    message: String,
}

impl Session {
    /// Finds the first endpoint that speaks the protocol.
    pub(super) async fn open(
        registry: &Registry,
        domain: &str,
        repository: &str,
        auth: &Auth,
        actions: &str,
    ) -> Result<Self> {
        let mut failure = None;
        for endpoint in registry.endpoints(domain).await {
            let url = endpoint.url.clone();
            match Self::at(registry, endpoint, repository, auth, actions).await {
                Ok(session) => return Ok(session),
                Err(error) => {
                    tracing::debug!(%url, error = %error.report(), "registry endpoint does not answer");
                    // Of https and then http on the same host, Docker reports the last.
                    failure = Some(error);
                }
            }
        }
        Err(failure.unwrap_or_else(|| registry_error("no registry endpoint", 500)))
    }

    /// At a mirror. It serves everyone; the password for what it mirrors is not its to see.
    pub(super) async fn at_mirror(registry: &Registry, mirror: Endpoint, repository: &str) -> Result<Self> {
        Self::at(registry, mirror, repository, &Auth::default(), "pull").await
    }

    /// At this endpoint, if it speaks the protocol.
    pub(super) async fn at(
        registry: &Registry,
        endpoint: Endpoint,
        repository: &str,
        auth: &Auth,
        actions: &str,
    ) -> Result<Self> {
        let mut session = Self {
            client: registry.client(&endpoint)?,
            endpoint,
            repository: repository.to_owned(),
            auth: auth.clone(),
            actions: actions.to_owned(),
            challenge: None,
            authorizations: Mutex::default(),
            login: None,
        };
        session.ping().await.map(|()| session)
    }

    /// Whatever the status, the server is taken for a registry: static ones have no `/v2/`, guarded ones forbid it,
    /// and one that throttles may still serve the image.
    async fn ping(&mut self) -> Result<()> {
        let url = format!("{}/v2/", self.endpoint.url);
        let response = send(self.client.get(&url).timeout(TIMEOUT), &url, "Get").await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            self.challenge = challenge_of(&response);
        }
        Ok(())
    }

    /// Requests with the credentials, for `docker login`. What comes back may be kept instead of the password.
    pub(super) async fn check_login(&mut self) -> Result<String> {
        self.login = Some(Mutex::default());
        let url = format!("{}/v2/", self.endpoint.url);
        let response = self.request(Method::GET, &url, |request| request).await;
        let response = response.map_err(|error| match error {
            // What the authorization server says, with what it was for.
            ImageError::Registry { message, status: 401 } if !message.starts_with("Get ") => {
                registry_error(format!("Get \"{url}\": {message}"), 401)
            }
            error => error,
        })?;
        match response.status() {
            StatusCode::OK => Ok(self.login.take().map(Mutex::into_inner).unwrap_or_default()),
            status => {
                let message = format!("login attempt to {url} failed with status: {status}");
                Err(registry_error(message, 500))
            }
        }
    }

    pub(super) fn url(&self, rest: &str) -> String {
        format!("{}/v2/{}/{rest}", self.endpoint.url, self.repository)
    }

    /// Makes a location from a header absolute.
    pub(super) fn absolute(&self, location: &str) -> String {
        if location.contains("://") {
            location.to_owned()
        } else {
            format!("{}{location}", self.endpoint.url)
        }
    }

    /// Sends, and again with a token if the registry wants one.
    pub(super) async fn request(
        &self,
        method: Method,
        url: &str,
        shape: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response> {
        self.request_with("", method, url, shape).await
    }

    /// The same for a request that mounts a layer from the repository `source`.
    pub(super) async fn request_with(
        &self,
        source: &str,
        method: Method,
        url: &str,
        shape: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response> {
        let method_name = capital(method.as_str());
        // Upload locations may be elsewhere; credentials are for the endpoint only.
        let is_ours = url.starts_with(&self.endpoint.url);
        if is_ours && let Some(challenge) = &self.challenge {
            // Anonymous reading may be allowed where a name and a password are requested.
            if !self.auth.is_anonymous() || matches!(challenge, Challenge::Bearer { .. }) {
                self.authorize(challenge, source, None).await?;
            }
        }
        for last in [false, true] {
            let mut request = shape(self.client.request(method.clone(), url));
            let sent = if is_ours { self.authorization(source).await } else { None };
            if let Some(authorization) = &sent {
                request = request.header(header::AUTHORIZATION, authorization);
            }
            let response = send(request, url, &method_name).await?;
            if response.status() != StatusCode::UNAUTHORIZED || last {
                return Ok(response);
            }
            let Some(challenge) = challenge_of(&response) else { return Ok(response) };
            if challenge == Challenge::Basic && self.auth.username.is_empty() {
                return Err(registry_error(format!("{method_name} \"{url}\": {NO_CREDENTIALS}"), 401));
            }
            if !self.authorize(&challenge, source, sent.as_deref()).await? {
                return Ok(response);
            }
        }
        Err(registry_error("unauthorized: authentication required", 401))
    }

    /// One request with a body that can be sent once: the token must be there already.
    pub(super) async fn request_once(
        &self,
        request: impl FnOnce(&reqwest::Client) -> RequestBuilder,
        url: &str,
    ) -> Result<Response> {
        let mut request = request(&self.client);
        if url.starts_with(&self.endpoint.url)
            && let Some(authorization) = self.authorization("").await
        {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        send(request, url, "Put").await
    }

    async fn authorization(&self, source: &str) -> Option<String> {
        self.authorizations.lock().await.get(source).cloned()
    }

    /// Gets what a challenge wants, unless there is something else by now than what was `sent`. False if there is
    /// nothing better to answer it with.
    ///
    /// Layers go in parallel, so several requests may be challenged at once: the first gets the
    /// authorization while the others wait, and they try again with it.
    async fn authorize(&self, challenge: &Challenge, source: &str, sent: Option<&str>) -> Result<bool> {
        let mut authorizations = self.authorizations.lock().await;
        let held = authorizations.get(source);
        if held.is_some() && held.map(String::as_str) != sent {
            return Ok(true);
        }
        let authorization = match challenge {
            Challenge::Basic if self.auth.username.is_empty() => return Ok(false),
            Challenge::Basic => {
                use base64::Engine;
                let pair = format!("{}:{}", self.auth.username, self.auth.password);
                format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair))
            }
            Challenge::Bearer { .. } if !self.auth.registry_token.is_empty() => {
                format!("Bearer {}", self.auth.registry_token)
            }
            Challenge::Bearer { realm, service, scope, .. } => {
                format!("Bearer {}", self.token(realm, service, scope, source).await?)
            }
        };
        // The same answer again would get the same rejection.
        if sent == Some(&authorization) {
            return Ok(false);
        }
        authorizations.insert(source.to_owned(), authorization);
        Ok(true)
    }

    async fn token(&self, realm: &str, service: &str, requested: &str, source: &str) -> Result<String> {
        let mut scopes: Vec<String> = Vec::new();
        if !self.repository.is_empty() {
            scopes.push(format!("repository:{}:{}", self.repository, self.actions));
        } else if !self.actions.is_empty() {
            scopes.push(self.actions.clone());
        } else if !requested.is_empty() {
            scopes.push(requested.to_owned());
        }
        if !source.is_empty() {
            scopes.push(format!("repository:{source}:pull"));
        }
        let request = if self.auth.identity_token.is_empty() {
            let mut query: Vec<(&str, &str)> = vec![("service", service)];
            query.extend(scopes.iter().map(|scope| ("scope", scope.as_str())));
            if !self.auth.username.is_empty() {
                query.push(("account", &self.auth.username));
            }
            if self.login.is_some() {
                query.extend([("offline_token", "true"), ("client_id", "docker")]);
            }
            let request = self.client.get(with_query(realm, &query));
            match self.auth.username.as_str() {
                "" => request,
                user => request.basic_auth(user, Some(&self.auth.password)),
            }
        } else {
            let scope = scopes.join(" ");
            let form = [
                ("grant_type", "refresh_token"),
                ("service", service),
                ("client_id", "docker"),
                ("scope", &scope),
                ("refresh_token", &self.auth.identity_token),
            ];
            let body = with_query("", &form);
            let kind = "application/x-www-form-urlencoded";
            self.client
                .post(realm)
                .header(header::CONTENT_TYPE, kind)
                .body(body.trim_start_matches('?').to_owned())
        };
        let response = send(request.timeout(TIMEOUT), realm, "Get").await?;
        if !response.status().is_success() {
            return Err(failure(response, realm).await);
        }
        let bytes = bounded(response, LARGEST_ANSWER, realm).await?;
        let token: Token = serde_json::from_slice(&bytes)
            .map_err(|error| registry_error(format!("{realm} gave no readable token: {error}"), 500))?;
        if let Some(login) = &self.login {
            *login.lock().await = token.refresh_token;
        }
        let token = if token.token.is_empty() { token.access_token } else { token.token };
        if token.is_empty() {
            return Err(registry_error("authorization server did not include a token in the response", 500));
        }
        Ok(token)
    }
}

fn challenge_of(response: &Response) -> Option<Challenge> {
    let headers = response.headers().get_all(header::WWW_AUTHENTICATE);
    headers.iter().find_map(|value| challenge(value.to_str().ok()?))
}

/// `application/x-www-form-urlencoded` behind a URL.
pub(super) fn with_query(url: &str, pairs: &[(&str, &str)]) -> String {
    let encode = |text: &str| {
        let byte = |byte: u8| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => (byte as char).to_string(),
            other => format!("%{other:02X}"),
        };
        text.bytes().map(byte).collect::<String>()
    };
    let query: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, query.join("&"))
}

pub(super) async fn send(request: RequestBuilder, url: &str, method_name: &str) -> Result<Response> {
    request
        .send()
        .await
        .map_err(|error| registry_error(format!("{method_name} \"{url}\": {}", cause(&error)), 500))
}

/// The innermost reasons of a failed request, without the URL again.
pub(super) fn cause(error: &reqwest::Error) -> String {
    let mut source = std::error::Error::source(error);
    let mut reason = if error.is_timeout() { "timed out".to_owned() } else { error.to_string() };
    while let Some(inner) = source {
        reason = inner.to_string();
        source = inner.source();
    }
    let refused = reason.starts_with("Connection refused");
    match (plain(&reason), error.url()) {
        (text, Some(url)) if refused => {
            let host = url.host_str().unwrap_or_default();
            format!("dial tcp {host}:{}: connect: {text}", url.port_or_known_default().unwrap_or_default())
        }
        (text, _) if text.starts_with("lookup ") => format!("dial tcp: {text}"),
        (text, _) => known(text),
    }
}

/// What is wrong with a server's TLS, in the words that Docker's users search for.
fn known(reason: String) -> String {
    let words = [
        (
            "received corrupt message of type InvalidContentType",
            "http: server gave HTTP response to HTTPS client",
        ),
        (
            "invalid peer certificate: certificate expired",
            "x509: certificate has expired or is not yet valid",
        ),
        ("invalid peer certificate: UnknownIssuer", "x509: certificate signed by unknown authority"),
    ];
    let found = words.iter().find(|(ours, _)| reason.starts_with(ours));
    found.map_or(reason, |(_, known)| (*known).to_owned())
}

/// The kernel's sentence without Rust's number behind it, in small letters as Go has it.
fn plain(reason: &str) -> String {
    let Some((text, number)) = reason.rsplit_once(" (os error ") else { return reason.to_owned() };
    if !number.trim_end_matches(')').bytes().all(|digit| digit.is_ascii_digit()) {
        return reason.to_owned();
    }
    match text.rsplit_once(": ") {
        Some((before, last)) => format!("{before}: {}", last.to_lowercase()),
        None => text.to_lowercase(),
    }
}

/// The body, unless it is larger than anything honest.
pub(super) async fn bounded(mut response: Response, most: usize, url: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let chunk = response.chunk().await;
        let chunk =
            chunk.map_err(|error| registry_error(format!("Get \"{url}\": {}", cause(&error)), 500))?;
        let Some(chunk) = chunk else { return Ok(bytes) };
        bytes.extend_from_slice(&chunk);
        if bytes.len() > most {
            return Err(registry_error(format!("{url} answered more than {most} bytes"), 500));
        }
    }
}

/// What a registry's rejection says: `manifest unknown: manifest unknown`.
pub(super) async fn failure(response: Response, url: &str) -> ImageError {
    let status = response.status();
    if let Some(Challenge::Bearer { error, .. }) = challenge_of(&response)
        && error == "insufficient_scope"
    {
        return registry_error(DENIED, status.as_u16());
    }
    let body = bounded(response, 64 << 10, url).await.unwrap_or_default();
    let read = serde_json::from_slice::<Errors>(&body);
    if let Err(error) = &read
        && status.is_client_error()
        && !body.is_empty()
    {
        // A proxy's page, most likely: what it says helps.
        let said: String = String::from_utf8_lossy(&body).chars().take(LONGEST_PAGE).collect();
        let message = format!("error parsing HTTP {} response body: {error}: {said:?}", status.as_u16());
        return registry_error(message, status.as_u16());
    }
    let errors = read.map(|errors| errors.errors).unwrap_or_default();
    let message = match errors.first() {
        Some(error) => {
            let code = error.code.to_lowercase().replace('_', " ");
            if error.message.is_empty() { code } else { format!("{code}: {}", error.message) }
        }
        None if status == StatusCode::UNAUTHORIZED => "unauthorized: authentication required".to_owned(),
        None if status == StatusCode::FORBIDDEN => DENIED.to_owned(),
        None if status == StatusCode::NOT_FOUND => "not found".to_owned(),
        None => format!("received unexpected HTTP status: {status}"),
    };
    registry_error(message, if status.is_client_error() { status.as_u16() } else { 500 })
}

fn capital(method: &str) -> String {
    let lower = method.to_lowercase();
    let mut chars = lower.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::registry::{RegistryConfig, transport};

    #[tokio::test]
    async fn a_server_without_tls_is_reported_in_the_usual_words() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("https://{}/v2/", listener.local_addr().expect("bound"));
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a client");
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.expect("written");
        });
        let client = transport::client("127.0.0.1", &RegistryConfig::default(), true).expect("a client");
        let error = client.get(url).send().await.expect_err("no TLS");
        assert_eq!(cause(&error), "http: server gave HTTP response to HTTPS client");
    }
}

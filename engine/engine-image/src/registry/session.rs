//! Sends requests to one repository in a registry. Finds a working endpoint and authorizes each hop of a redirect.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Method, RequestBuilder, StatusCode, Url, header};
use stall_timeout::StallTimeout;
use tokio::sync::Mutex;

use super::auth::{Auth, Challenge};
use super::http::{self, Http, MAX_REDIRECTS, Response, SendError};
use super::token::TokenRequest;
use super::{Endpoint, Registry, origin, registry_error, rejection};
use crate::error::{ImageError, Result};

const PING_TIMEOUT: Duration = Duration::from_secs(60);
const DOCUMENT_RETRIES: u32 = 3;
/// Docker's well-known message for using a password-protected registry without logging in.
pub(super) const NO_CREDENTIALS: &str = "no basic auth credentials";

/// A session with one repository at a working registry endpoint.
pub(super) struct Session {
    http: Http,
    pub endpoint: Endpoint,
    repository: String,
    auth: Auth,
    /// The requested actions, `pull` or `pull,push`. If the session has no repository, this holds a complete token
    /// scope instead.
    actions: String,
    /// The URL of the endpoint's `/v2/`.
    home: Url,
    ping: Ping,
    is_mirror: bool,
    authorizations: Mutex<HashMap<Purpose, String>>,
    /// The identity token that replaces the password. Present only during a login.
    login: Option<Mutex<String>>,
}

/// The response to the initial request for `/v2/`.
struct Ping {
    /// The final URL after redirects.
    url: Url,
    status: StatusCode,
    /// The registry's authentication challenge. It is answered in advance, from the first request on, because some
    /// registries hide repositories from anonymous users instead of challenging them.
    challenge: Option<Challenge>,
    /// The URL prefix to which the challenge applies.
    root: String,
}

/// The key under which an authorization is stored: the URL prefix that it applies to, and the source repository of a
/// layer mount, if any.
#[derive(PartialEq, Eq, Hash)]
struct Purpose {
    root: String,
    mount_source: String,
}

/// A request that can be sent again, either to the same URL or to the target of a redirect.
struct Call<'a> {
    method: Method,
    /// The repository that a layer is mounted from, or empty. A mount uses a separate token, so that being denied
    /// access to the source does not fail the push.
    mount_source: &'a str,
    shape: &'a (dyn Fn(RequestBuilder, &StallTimeout) -> RequestBuilder + Sync),
}

impl Call<'_> {
    fn purpose(&self, url: &Url) -> Purpose {
        Purpose { root: origin::root(url), mount_source: self.mount_source.to_owned() }
    }
}

impl Session {
    /// Opens a session with the registry at `domain`. Tries HTTPS first, and then HTTP if the registry is insecure.
    pub(super) async fn open(
        registry: &Registry,
        domain: &str,
        repository: &str,
        auth: &Auth,
        actions: &str,
    ) -> Result<Self> {
        let mut failure: Option<SendError> = None;
        for endpoint in registry.endpoints(domain).await {
            let url = endpoint.url.clone();
            // If the port speaks TLS, the plain HTTP attempt fails too. Keep the handshake error, which is more useful.
            let has_tls = failure.as_ref().is_some_and(|earlier| earlier.is_handshake_failure);
            match Self::at(registry, endpoint, repository, auth, actions).await {
                Ok(session) if has_tls && session.ping.status == StatusCode::BAD_REQUEST => {}
                Err(_) if has_tls => {}
                Ok(session) => return Ok(session),
                Err(latest) => {
                    tracing::debug!(%url, error = %latest.error.report(), "registry endpoint does not answer");
                    // If both HTTPS and HTTP fail on the same host, Docker reports the last error.
                    failure = Some(latest);
                }
            }
        }
        Err(failure.map_or_else(|| registry_error("no registry endpoint", 500), ImageError::from))
    }

    /// Opens a session at a mirror, using the mirror's own credentials and never those of the upstream registry.
    ///
    /// What follows `/v2/` in the mirror's URL is a prefix of its repositories, so one server can mirror several
    /// registries.
    pub(super) async fn at_mirror(
        registry: &Registry,
        mut mirror: Endpoint,
        repository: &str,
    ) -> Result<Self> {
        let mut repository = repository.to_owned();
        if let Some((base, prefix)) = mirror.url.split_once("/v2/").filter(|(base, _)| !base.ends_with('/')) {
            repository = format!("{prefix}/{repository}");
            mirror.url = base.to_owned();
        }
        let auth = Auth::of_mirror(&registry.inner.config.certificates, &mirror.host)?;
        Ok(Self { is_mirror: true, ..Self::at(registry, mirror, &repository, &auth, "pull").await? })
    }

    /// Opens a session at an endpoint. Any status of `/v2/` is accepted: static registries lack the path, some
    /// registries forbid it, and a throttling registry may still serve the image.
    pub(super) async fn at(
        registry: &Registry,
        endpoint: Endpoint,
        repository: &str,
        auth: &Auth,
        actions: &str,
    ) -> std::result::Result<Self, SendError> {
        let http = registry.http(&endpoint)?;
        let home = http::parse_url(&format!("{}/v2/", endpoint.url))?;
        let response = http.send(http.client.get(home.clone()).timeout(PING_TIMEOUT)).await?;
        let ping = Ping {
            url: response.url().clone(),
            status: response.status(),
            challenge: demand(&response),
            root: origin::root(response.url()),
        };
        Ok(Self {
            http,
            endpoint,
            repository: repository.to_owned(),
            auth: auth.clone(),
            actions: actions.to_owned(),
            home,
            ping,
            is_mirror: false,
            authorizations: Mutex::default(),
            login: None,
        })
    }

    /// Adapts the session to `/v1/search`, which accepts the tokens of `/v2/` but sends no challenge.
    pub(super) fn for_search(mut self) -> Self {
        self.ping.root = self.ping.url.origin().ascii_serialization();
        self
    }

    /// Verifies the credentials for `docker login`. Returns the identity token, which may be stored instead of the
    /// password.
    pub(super) async fn check_login(&mut self) -> Result<String> {
        self.login = Some(Mutex::default());
        let url = format!("{}/v2/", self.endpoint.url);
        let response = self.request(Method::GET, &url, |request| request).await?;
        match response.status() {
            StatusCode::OK => Ok(self.login.take().map(Mutex::into_inner).unwrap_or_default()),
            status => {
                let summary = format!("login attempt to {url} failed with status: {status}");
                let body = response.bytes(http::LARGEST_REJECTION).await.unwrap_or_default();
                Err(registry_error(rejection::with_reason(&summary, status, &body), 500))
            }
        }
    }

    pub(super) fn url(&self, rest: &str) -> String {
        format!("{}/v2/{}/{rest}", self.endpoint.url, self.repository)
    }

    /// Sends a request, follows its redirects and answers their challenges.
    pub(super) async fn request(
        &self,
        method: Method,
        url: &str,
        shape: impl Fn(RequestBuilder) -> RequestBuilder + Sync,
    ) -> Result<Response> {
        self.follow(url, Call { method, mount_source: "", shape: &|request, _| shape(request) }).await
    }

    /// Sends a GET for a manifest or tag list, retrying after server errors.
    ///
    /// The pauses between attempts match BuildKit's. They are shorter than for blobs, because giving up loses no work
    /// yet, and because the client sees no progress while it waits. A mirror gets only one attempt, since another
    /// server can be tried.
    pub(super) async fn get_document(
        &self,
        url: &str,
        shape: impl Fn(RequestBuilder) -> RequestBuilder + Sync,
    ) -> Result<Response> {
        let mut pauses = (0..DOCUMENT_RETRIES).map(|retry| self.http.timing.pause / 5 * 2u32.pow(retry));
        loop {
            let response = self.request(Method::GET, url, &shape).await?;
            let status = response.status();
            let is_transient = status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT;
            if !is_transient || self.is_mirror {
                return Ok(response);
            }
            let Some(pause) = pauses.next() else {
                return Ok(response);
            };
            tracing::warn!(url, %status, "retrying a request");
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends the POST that mounts a layer from another repository.
    pub(super) async fn mount(&self, url: &str, mount_source: &str) -> Result<Response> {
        let shape = |request: RequestBuilder, _: &StallTimeout| request.header(header::CONTENT_LENGTH, 0);
        self.follow(url, Call { method: Method::POST, mount_source, shape: &shape }).await
    }

    /// Sends a PUT whose body reports its progress.
    pub(super) async fn upload(
        &self,
        url: &str,
        shape: impl Fn(RequestBuilder, &StallTimeout) -> RequestBuilder + Sync,
    ) -> Result<Response> {
        self.follow(url, Call { method: Method::PUT, mount_source: "", shape: &shape }).await
    }

    async fn follow(&self, url: &str, call: Call<'_>) -> Result<Response> {
        let mut url = http::parse_url(url)?;
        for _ in 0..=MAX_REDIRECTS {
            let response = self.hop(&url, &call).await?;
            let Some(next) = response.redirect()? else { return Ok(response) };
            url = next;
        }
        Err(http::too_many_redirects(&call.method, &url))
    }

    /// Sends a request to one URL, and repeats it if a challenge yields a new authorization.
    async fn hop(&self, url: &Url, call: &Call<'_>) -> Result<Response> {
        let purpose = call.purpose(url);
        let sent = match &self.ping.challenge {
            Some(challenge) if purpose.root == self.ping.root => {
                self.authorize(url, call, challenge, None).await?
            }
            _ => self.authorizations.lock().await.get(&purpose).cloned(),
        };
        let response = self.send(url, call, sent.as_deref()).await?;
        let Some(challenge) = demand(&response) else { return Ok(response) };
        match self.authorize(url, call, &challenge, sent.as_deref()).await? {
            None if self.is_trusted(url) => Err(response.error(NO_CREDENTIALS, 401)),
            None => Err(response.error(
                &format!("it wants a login, and that of {} is not sent there", self.endpoint.host),
                401,
            )),
            answer if answer == sent => Ok(response),
            answer => self.send(url, call, answer.as_deref()).await,
        }
    }

    async fn send(&self, url: &Url, call: &Call<'_>, authorization: Option<&str>) -> Result<Response> {
        let timeout = self.http.timeout();
        let mut request = (call.shape)(self.http.client.request(call.method.clone(), url.clone()), &timeout);
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        Ok(self.http.hop(http::build(request)?, &timeout).await?)
    }

    /// Whether the user's credentials may answer a challenge from `url`.
    fn is_trusted(&self, url: &Url) -> bool {
        let has_moved_there =
            url.origin() == self.ping.url.origin() && origin::is_move(&self.home, &self.ping.url);
        url.origin() == self.home.origin() || has_moved_there
    }

    /// Returns the authorization that answers a challenge from `url`. If the challenge needs a password, returns `None`
    /// when there is no password or `url` is not trusted to receive it.
    ///
    /// Layers are transferred in parallel, so several requests may be challenged at once. The first request obtains the
    /// authorization. The other requests wait, and then retry with the same authorization.
    async fn authorize(
        &self,
        url: &Url,
        call: &Call<'_>,
        challenge: &Challenge,
        rejected: Option<&str>,
    ) -> Result<Option<String>> {
        let purpose = call.purpose(url);
        let mut authorizations = self.authorizations.lock().await;
        if let Some(held) = authorizations.get(&purpose).filter(|held| Some(held.as_str()) != rejected) {
            return Ok(Some(held.clone()));
        }
        let anonymous = Auth::default();
        let auth = if self.is_trusted(url) { &self.auth } else { &anonymous };
        let authorization = match challenge {
            Challenge::Basic if auth.username.is_empty() => return Ok(None),
            // A login must not fall back to an anonymous token, which would make any password appear valid.
            Challenge::Bearer { .. } if self.login.is_some() && !self.is_trusted(url) => return Ok(None),
            Challenge::Basic => {
                format!("Basic {}", STANDARD.encode(format!("{}:{}", auth.username, auth.password)))
            }
            Challenge::Bearer { .. } if !auth.registry_token.is_empty() => {
                format!("Bearer {}", auth.registry_token)
            }
            Challenge::Bearer { realm, service, scope, .. } => {
                let scopes = &self.scopes(url, scope, call.mount_source);
                let request = TokenRequest { realm, service, scopes, auth, is_login: self.login.is_some() };
                let token = request.send(&self.http).await.map_err(|error| self.name_login(error))?;
                if let Some(login) = &self.login {
                    *login.lock().await = token.refresh_token;
                }
                format!("Bearer {}", token.token)
            }
        };
        authorizations.insert(purpose, authorization.clone());
        Ok(Some(authorization))
    }

    /// Adds the registry's URL to an authorization server's refusal of `docker login`, as Docker does.
    fn name_login(&self, error: ImageError) -> ImageError {
        match error {
            ImageError::Registry { message, status: 401 } if self.login.is_some() => {
                registry_error(format!("Get \"{}/v2/\": {message}", self.endpoint.url), 401)
            }
            error => error,
        }
    }

    fn scopes(&self, url: &Url, demanded: &str, mount_source: &str) -> Vec<String> {
        // A vanity domain may redirect to a registry where the repository has a different name.
        let redirected = if url.origin() == self.home.origin() { None } else { origin::repository(url) };
        let repository = redirected.unwrap_or(&self.repository);
        let mut scopes = Vec::new();
        if !repository.is_empty() {
            scopes.push(format!("repository:{repository}:{}", self.actions));
        } else if !self.actions.is_empty() {
            scopes.push(self.actions.clone());
        } else if !demanded.is_empty() {
            scopes.push(demanded.to_owned());
        }
        if !mount_source.is_empty() {
            scopes.push(format!("repository:{mount_source}:pull"));
        }
        scopes
    }
}

fn demand(response: &Response) -> Option<Challenge> {
    if response.status() == StatusCode::UNAUTHORIZED { response.challenge() } else { None }
}

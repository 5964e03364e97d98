//! Connects to git servers over HTTP and HTTPS, and decides which credentials each server receives.
//!
//! As in git, only the first request follows redirects, and later requests use the final URL. Credentials are chosen
//! again for each hop.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue, LOCATION, USER_AGENT};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use url::Url;

use super::{Server, Stream, Transport};
use crate::dumb::Dumb;
use crate::remote::{Remote, decode, host_and_port};
use crate::session::Session;
use crate::smart::Smart;
use crate::with_causes;

const MAX_REDIRECTS: usize = 10;

/// A repository on a web server.
#[derive(Clone)]
pub(crate) struct Http<'a> {
    session: &'a Session<'a>,
    client: reqwest::Client,
    /// The repository's URL, without credentials or a trailing slash.
    base: String,
    authorization: Option<HeaderValue>,
}

pub(super) fn connect<'a>(session: &'a Session<'a>, remote: &Remote) -> io::Result<Server<'a>> {
    let mut url = remote.url.clone();
    for _ in 0..=MAX_REDIRECTS {
        let http = Http {
            session,
            client: session.environment.http_client(host_and_port(&url)).map_err(io::Error::other)?,
            base: format!("{}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/')),
            authorization: authorization(session, remote, &url)?,
        };
        let response = http.send(http.request(Method::GET, "info/refs?service=git-upload-pack"))?;
        if response.status().is_redirection() {
            url = moved_to(&response)?;
            continue;
        }
        let is_smart = has_type(&response, "application/x-git-upload-pack-advertisement");
        let stream = http.body(response)?;
        return match is_smart {
            true => Smart::begin(stream).map(Server::Smart),
            false => Ok(Server::Dumb(Box::new(Dumb::begin(http, stream)?))),
        };
    }
    Err(io::Error::other(format!("the server redirects more than {MAX_REDIRECTS} times")))
}

/// The repository that a redirect leads to.
fn moved_to(response: &Response) -> io::Result<Url> {
    let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
    let mut url = response.url().join(location.unwrap_or_default()).map_err(with_causes)?;
    let is_downgrade = url.scheme() != "https" && url.scheme() != response.url().scheme();
    // Cloud metadata services expose a machine's credentials at link-local addresses.
    let is_link_local = matches!(url.host(), Some(url::Host::Ipv4(address)) if address.is_link_local());
    if is_downgrade || is_link_local {
        return Err(io::Error::other(format!(
            "refused a redirect to {}://{}",
            url.scheme(),
            host_and_port(&url)
        )));
    }
    let Some(path) = url.path().strip_suffix("/info/refs").map(str::to_owned) else {
        let page = format!("{}{}", host_and_port(&url), url.path());
        return Err(io::Error::other(format!("the server redirects to {page}, which is not a repository")));
    };
    url.set_path(&path);
    Ok(url)
}

/// Chooses the `Authorization` header for `url`.
///
/// Credentials embedded in a URL are sent only to that URL's origin. A secret without a host suffix, such as
/// `GIT_AUTH_TOKEN`, is sent only to the origin of the main repository. Any other host, reached through a submodule or
/// redirect, gets only the secrets with its own suffix, such as `GIT_AUTH_TOKEN.example.com`, and only over TLS.
fn authorization(session: &Session<'_>, remote: &Remote, url: &Url) -> io::Result<Option<HeaderValue>> {
    let header = |text: &str| {
        let invalid = |_| io::Error::other("the secret GIT_AUTH_HEADER must be one line of text");
        let mut value = HeaderValue::from_str(text).map_err(invalid)?;
        value.set_sensitive(true);
        Ok(Some(value))
    };
    let basic = |user: &str, password: &str| {
        header(&format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    };
    let secret = |id: String| {
        let secret = session.environment.secret(&id).map_err(io::Error::other)?.unwrap_or_default();
        let text = String::from_utf8_lossy(&secret).trim_start_matches('\u{feff}').trim().to_owned();
        Ok::<_, io::Error>(Some(text).filter(|text| !text.is_empty()))
    };
    let own = Some(&remote.url).filter(|own| own.origin() == url.origin());
    let user = own.map(|own| decode(own.username())).unwrap_or_default();
    if let Some(password) = own.and_then(Url::password) {
        return basic(&user, &decode(password));
    }
    let is_main = url.origin() == session.main.url.origin();
    let of_host = (is_main || url.scheme() == "https").then(|| format!(".{}", host_and_port(url)));
    for suffix in of_host.into_iter().chain(is_main.then(String::new)) {
        if let Some(text) = secret(format!("GIT_AUTH_HEADER{suffix}"))? {
            return header(&text);
        }
        if let Some(token) = secret(format!("GIT_AUTH_TOKEN{suffix}"))? {
            return basic("x-access-token", &token);
        }
    }
    if user.is_empty() { Ok(None) } else { basic(&user, "") }
}

impl<'a> Http<'a> {
    /// Requests a file of the repository. Returns `None` if the file does not exist.
    pub(crate) fn get(&self, path: &str) -> io::Result<Option<Stream<'a>>> {
        let response = self.send(self.request(Method::GET, path))?;
        (response.status() != StatusCode::NOT_FOUND).then(|| self.body(response)).transpose()
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.client.request(method, format!("{}/{path}", self.base));
        // Some servers speak git's protocol only if the user agent identifies itself as git.
        let request = request.header(USER_AGENT, "git/2.0 (rmachine)").header("Git-Protocol", "version=2");
        match &self.authorization {
            Some(value) => request.header(AUTHORIZATION, value),
            None => request,
        }
    }

    fn send(&self, request: RequestBuilder) -> io::Result<Response> {
        self.session.wait(request.send())?.map_err(|error| with_causes(error.without_url()))
    }

    fn body(&self, response: Response) -> io::Result<Stream<'a>> {
        Ok(Stream::new(self.session, Exchange { response: self.successful(response)?, http: self.clone() }))
    }

    fn successful(&self, mut response: Response) -> io::Result<Response> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let mut message = format!("the server answered {status}");
        if has_type(&response, "text/plain")
            && let Ok(Some(reason)) = self.session.wait(response.chunk())?
        {
            message += &format!(": {:.500}", String::from_utf8_lossy(&reason).trim());
        }
        if self.authorization.is_none() && matches!(status.as_u16(), 401 | 403 | 404) {
            let host = host_and_port(response.url());
            message +=
                &format!("; if the repository is private, pass --secret id=GIT_AUTH_TOKEN.{host},src=FILE");
        }
        Err(io::Error::other(message))
    }
}

fn has_type(response: &Response, name: &str) -> bool {
    response.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(name.as_bytes()))
}

/// A repository on a web server, with the response to the latest request.
struct Exchange<'a> {
    http: Http<'a>,
    response: Response,
}

impl Transport for Exchange<'_> {
    fn send(&mut self, _: &Session<'_>, body: String) -> io::Result<()> {
        let request = self.http.request(Method::POST, "git-upload-pack").body(body);
        let request = request
            .header(CONTENT_TYPE, "application/x-git-upload-pack-request")
            .header(ACCEPT, "application/x-git-upload-pack-result");
        self.response = self.http.successful(self.http.send(request)?)?;
        Ok(())
    }

    fn receive(&mut self, session: &Session<'_>) -> io::Result<Option<Bytes>> {
        session.wait(self.response.chunk())?.map_err(with_causes)
    }
}

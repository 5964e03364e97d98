//! Protects browser users with CORS and an allow-list of host names. The allow-list stops DNS rebinding: a malicious
//! page can point its own DNS name at this member's address, but its requests still carry that name, which is not on
//! the list.

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use kv_config::Allowed;

use crate::{Body, PLAIN, reply};

/// Returns the origin to allow in the response, if the request's origin may read responses.
pub fn allowed_origin(headers: &HeaderMap, cors: &Option<Allowed>) -> Option<HeaderValue> {
    let origin = headers.get(header::ORIGIN);
    match cors.as_ref()? {
        Allowed::Any => Some(HeaderValue::from_static("*")),
        allowed => origin.filter(|origin| origin.to_str().is_ok_and(|it| allowed.has(it))).cloned(),
    }
}

/// Returns whether a request may open a WebSocket. Requests from this site or from an allowed origin are accepted. So
/// are requests without an `Origin` header, since they do not come from a browser. The server must check this, because
/// browsers do not apply CORS to WebSockets.
pub fn may_connect(headers: &HeaderMap, cors: &Option<Allowed>) -> bool {
    let Some(origin) = headers.get(header::ORIGIN) else { return true };
    let site = origin
        .to_str()
        .ok()
        .and_then(|origin| origin.split_once("://"))
        .map(|(_, site)| site.trim_end_matches('/'));
    let is_own = site.zip(headers.get(header::HOST)).is_some_and(|(site, host)| host == site);
    is_own || allowed_origin(headers, cors).is_some()
}

/// Adds the CORS headers that let pages of this origin read the response.
pub fn allow(mut response: Response<Body>, origin: Option<HeaderValue>) -> Response<Body> {
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        let names = HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names);
    }
    response
}

/// Returns an error response if the request's host is not allowed.
pub fn check_host<B>(request: &Request<B>, hosts: &Allowed) -> Option<Response<Body>> {
    let named = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let authority =
        named.or_else(|| request.uri().authority().map(http::uri::Authority::as_str)).unwrap_or("");
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    if hosts.has(host.trim_matches(['[', ']'])) {
        return None;
    }
    let text = format!(
        "the host name {host:?} is not known here. Use TLS, or allow the name: --host-whitelist={host}\n"
    );
    Some(reply(StatusCode::MISDIRECTED_REQUEST, PLAIN, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_hosts_are_served() {
        let hosts = Allowed::Only(vec!["localhost".to_owned(), "::1".to_owned()]);
        let status = |host: &str| {
            let request = Request::builder().uri("/").header(header::HOST, host).body(()).expect("a request");
            check_host(&request, &hosts).map(|error| error.status().as_u16())
        };
        assert_eq!([status("localhost:2379"), status("[::1]:2379"), status("LOCALHOST")], [None; 3]);
        assert_eq!(status("evil.test:2379"), Some(421));
    }

    #[test]
    fn an_origin_is_named_only_where_it_is_allowed() {
        let headers = HeaderMap::from_iter([(header::ORIGIN, HeaderValue::from_static("http://a.test"))]);
        let origin = |cors| allowed_origin(&headers, &cors).map(|it| it.to_str().expect("text").to_owned());
        assert_eq!(origin(None), None);
        assert_eq!(origin(Some(Allowed::Any)).as_deref(), Some("*"));
        assert_eq!(
            origin(Some(Allowed::Only(vec!["http://a.test".into()]))).as_deref(),
            Some("http://a.test")
        );
        assert_eq!(origin(Some(Allowed::Only(vec!["http://b.test".into()]))), None);
    }
}

//! Keeps a client's registry login away from workers. A worker pulls without the login. If that fails, it gets a copy
//! of the image that a manager pulled for it with the login.

use engine_image::registry::Auth;

use crate::client::Request;
use crate::engine::Engine;
use crate::lock;

pub(super) const HEADER: &str = "x-registry-auth";

/// Returns whether the request carries credentials. Clients send the header even if they have none.
pub(super) fn is_in(request: &Request) -> bool {
    let header = request.headers.get(HEADER).and_then(|value| value.to_str().ok());
    let auth = Auth::from_header(header.unwrap_or_default());
    [auth.password, auth.auth, auth.identity_token, auth.registry_token].iter().any(|it| !it.is_empty())
}

/// Returns the request as `engine` may see it.
pub(super) fn request_for(engine: &Engine, request: &Request) -> Request {
    let mut request = request.clone();
    if !engine.is_manager() {
        request.headers.remove(HEADER);
    }
    request
}

/// Returns the request with which a manager pulls what `worker` would get from `pull`.
pub(super) fn on_behalf_of(worker: &Engine, pull: &Request) -> Request {
    let platform = match pull.parameter("platform") {
        "" => format!("linux/{}", lock(&worker.info).architecture),
        chosen => chosen.to_owned(),
    };
    let mut request = Request::post("/_node/images/pull")
        .with("fromImage", pull.parameter("fromImage"))
        .with("tag", pull.parameter("tag"))
        .with("platform", &platform);
    request.headers = pull.headers.clone();
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_header_is_not_a_login() {
        for (header, expected) in [("", false), ("e30=", false), ("eyJwYXNzd29yZCI6IngifQ==", true)] {
            let mut pull = Request::post("/images/create");
            pull.headers.insert(HEADER, header.parse().unwrap());
            assert_eq!(is_in(&pull), expected, "{header}");
        }
    }
}

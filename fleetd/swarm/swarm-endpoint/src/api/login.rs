//! Keeps a client's registry login away from workers. A worker pulls without the login. If that fails, it gets a copy
//! of the image that a manager pulled with the login. Only if no copy can serve does the worker get the login.

use engine_image::registry::Auth;

use super::images::repository;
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

/// Returns whether `manager` pulls the image that `worker` would pull.
pub(super) fn can_pull_for(manager: &Engine, worker: &Engine, pull: &Request) -> bool {
    let architecture = |engine: &Engine| lock(&engine.info).architecture.clone();
    let needed = architecture(worker);
    manager.is_manager() && (!pull.parameter("platform").is_empty() || architecture(manager) == needed)
}

/// Returns the name that a pull gives its image, or `None` for a pull by digest or of all tags.
pub(super) fn tagged_name(pull: &Request) -> Option<String> {
    let image = pull.parameter("fromImage");
    let tag = pull.parameter("tag");
    if image.contains('@') || tag.contains(':') {
        None
    } else if !tag.is_empty() {
        Some(format!("{}:{tag}", repository(image)))
    } else if repository(image) == image {
        None
    } else {
        Some(image.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_tag_is_copied() {
        for (image, tag, name) in [
            ("host:5000/web", "1", Some("host:5000/web:1")),
            ("web:2", "", Some("web:2")),
            ("web:2", "3", Some("web:3")),
            ("host:5000/web", "", None),
            ("web", "sha256:ab", None),
            ("web@sha256:ab", "", None),
        ] {
            let pull = Request::post("/images/create").with("fromImage", image).with("tag", tag);
            assert_eq!(tagged_name(&pull).as_deref(), name, "{image} {tag}");
        }
    }

    #[test]
    fn an_empty_header_is_not_a_login() {
        for (header, expected) in [("", false), ("e30=", false), ("eyJwYXNzd29yZCI6IngifQ==", true)] {
            let mut pull = Request::post("/images/create");
            pull.headers.insert(HEADER, header.parse().unwrap());
            assert_eq!(is_in(&pull), expected, "{header}");
        }
    }
}

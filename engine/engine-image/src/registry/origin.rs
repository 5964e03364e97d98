//! Decides where a request may be redirected, and which servers may receive a user's credentials. No I/O.
//!
//! Credentials are used only to answer challenges from the registry's origin (scheme, host and port), with one
//! exception: if the registry redirects the path `/v2/` itself, the redirect's target origin is trusted too. The
//! resulting `Authorization` header is sent only to URLs below the `/v2/` root that issued the challenge. Other paths
//! on the same host may be blob storage, which rejects a signed URL that also comes with a token.

use reqwest::{Method, StatusCode, Url};

/// Returns a URL's origin and its path up to the first `/v2/`, or only the origin if the path has no `/v2/`.
pub(super) fn root(url: &Url) -> String {
    let origin = url.origin().ascii_serialization();
    match format!("{}/", url.path()).split_once("/v2/") {
        Some((prefix, _)) => format!("{origin}{prefix}/v2/"),
        None => origin,
    }
}

/// Whether a redirect of `/v2/` means that the registry has moved, so that its credentials apply at the new URL.
pub(super) fn is_move(from: &Url, to: &Url) -> bool {
    let loses_tls = from.scheme() == "https" && to.scheme() != "https";
    !loses_tls && to.path().trim_end_matches('/').ends_with("/v2")
}

/// Extracts the repository name from a registry API URL.
pub(super) fn repository(url: &Url) -> Option<&str> {
    let (_, path) = url.path().split_once("/v2/")?;
    let end = ["/manifests/", "/blobs/", "/tags/"].into_iter().filter_map(|part| path.rfind(part)).max()?;
    Some(&path[..end])
}

/// Whether a response is a redirect that should be followed by repeating the request. A redirect that would turn a
/// write into a GET is not followed, because a successful GET would be mistaken for a successful write.
pub(super) fn is_redirect(method: &Method, status: StatusCode) -> bool {
    match status.as_u16() {
        301 | 302 | 307 | 308 => true,
        303 => method.is_safe(),
        _ => false,
    }
}

/// Whether a redirect may be followed. Link-local addresses are rejected, because clouds serve a machine's secrets
/// there.
pub(super) fn may_follow(to: &Url) -> bool {
    let is_link_local = to.host_str().is_some_and(|host| host.starts_with("169.254."));
    matches!(to.scheme(), "http" | "https") && !is_link_local
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        text.parse().expect("a URL")
    }

    #[test]
    fn roots_differ_by_scheme_host_port_and_prefix() {
        let registry = root(&url("https://r.example:443/v2/"));
        for (other, is_same) in [
            ("https://R.example/v2/app/v2/blobs/uploads/1?x", true),
            ("https://r.example/v2", true),
            ("https://r.example.other.test/v2/app", false),
            ("https://r.example:443@other.test/v2/app", false),
            ("https://r.example:4430/v2/app", false),
            ("http://r.example:443/v2/app", false),
            ("https://r.example/bucket/v2/blobs/1", false),
            ("https://r.example/bucket?/v2/", false),
        ] {
            assert_eq!(root(&url(other)) == registry, is_same, "{other}");
        }
    }

    #[test]
    fn a_registry_moves_only_to_a_registry_with_tls() {
        let moves = |to| is_move(&url("https://a.example/v2/"), &url(to));
        assert!(moves("https://b.example/team/v2/"));
        assert!(!moves("http://b.example/v2/") && !moves("https://b.example/login?next=/v2/"));
    }

    #[test]
    fn repositories_may_be_named_like_routes() {
        assert_eq!(repository(&url("https://r.example/v2/a/blobs/b/manifests/1")), Some("a/blobs/b"));
        assert_eq!(repository(&url("https://r.example/bucket/v2/blobs/sha256/1")), None);
    }
}

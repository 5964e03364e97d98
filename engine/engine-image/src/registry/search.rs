//! Implements `docker search` for Docker Hub and for private registries that support the old `/v1/search` endpoint.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use super::auth::{Auth, host_of};
use super::http::with_query;
use super::session::Session;
use super::{Endpoint, HUB, Registry, registry_error};
use crate::error::{ImageError, Result};
use crate::go_json;

const HUB_INDEX: &str = "https://index.docker.io";
const DEFAULT_LIMIT: i64 = 25;
const LARGEST: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A repository that a search found. The registry's search API and the Docker API use the same field names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SearchResult {
    pub star_count: i64,
    pub is_official: bool,
    pub name: String,
    pub is_automated: bool,
    #[serde(deserialize_with = "null_as_empty")]
    pub description: String,
}

fn null_as_empty<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[derive(Deserialize)]
struct Page {
    #[serde(default)]
    results: Option<Vec<SearchResult>>,
}

impl Registry {
    /// Searches for repositories. `term` is a word such as `busy`. To search a registry other than Docker Hub, add its
    /// host, as in `registry.example/busy`. A limit of 0 selects the default.
    pub async fn search(&self, term: &str, limit: i64, auth: &Auth) -> Result<Vec<SearchResult>> {
        if term.contains("://") {
            let message = "Invalid repository name (ex: \"registry.domain.tld/myrepos\")";
            return Err(ImageError::Invalid(message.into()));
        }
        let limit = if limit == 0 { DEFAULT_LIMIT } else { limit };
        if !(1..=100).contains(&limit) {
            return Err(ImageError::Invalid(format!("Limit {limit} is outside the range of [1, 100]")));
        }
        let (domain, wanted) = split(term);
        let index = match domain {
            HUB => Endpoint { url: HUB_INDEX.into(), host: host_of(HUB_INDEX).into(), verify: true },
            other => self.index(other).await?,
        };
        let query = [("q", wanted), ("n", &limit.to_string())];
        let url = with_query(&format!("{}/v1/search", index.url), &query);
        let response = if auth.identity_token.is_empty() {
            let http = self.http(&index)?;
            let request = http.client.get(&url).timeout(TIMEOUT).header("X-Docker-Token", "true");
            let request = match auth.username.as_str() {
                "" => request,
                user => request.basic_auth(user, Some(&auth.password)),
            };
            http.send(request).await?
        } else {
            let session = Session::at(self, index, "", auth, "registry:catalog:search").await?.for_search();
            session.request(Method::GET, &url, |request| request.timeout(TIMEOUT)).await?
        };
        if response.status() != StatusCode::OK {
            return Err(registry_error(
                format!("Unexpected status code {}", response.status().as_u16()),
                500,
            ));
        }
        let page: Page = go_json::read(&response.bytes(LARGEST).await?).map_err(|error| {
            registry_error(format!("error decoding registry search results: {error}"), 500)
        })?;
        Ok(page.results.unwrap_or_default())
    }

    /// Finds a private registry's index, using TLS, or plain HTTP if the registry is declared insecure.
    async fn index(&self, domain: &str) -> Result<Endpoint> {
        let mut failures = Vec::new();
        for endpoint in self.endpoints(domain).await {
            let url = format!("{}/v1/_ping", endpoint.url);
            let http = self.http(&endpoint)?;
            // Accept any response. A v2 registry returns 404 both for this ping and for the search.
            match http.send(http.client.get(&url).timeout(TIMEOUT)).await {
                Ok(_) => return Ok(endpoint),
                Err(failure) => failures.push(failure.error.report()),
            }
        }
        let message = match failures.as_slice() {
            [https, http] => format!(
                "invalid registry endpoint \"http://{domain}/v1/\". HTTPS attempt: {https}. HTTP attempt: {http}"
            ),
            _ => format!(
                "invalid registry endpoint https://{domain}/v1/: {}. If this private registry supports only HTTP or HTTPS with an unknown CA certificate, please add `--insecure-registry {domain}` to the daemon's arguments. In the case of HTTPS, if you have access to the registry's CA certificate, no need for the flag; simply place the CA certificate at /etc/docker/certs.d/{domain}/ca.crt",
                failures.join(": ")
            ),
        };
        Err(ImageError::Invalid(message))
    }
}

/// Splits a search term into the registry and the query.
fn split(term: &str) -> (&str, &str) {
    let (domain, wanted) = match term.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (first, rest),
        _ => (HUB, term),
    };
    let domain = if domain == "index.docker.io" { HUB } else { domain };
    // Docker Hub lists its official images without the `library/` prefix.
    let wanted = if domain == HUB { wanted.strip_prefix("library/").unwrap_or(wanted) } else { wanted };
    (domain, wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_lead_to_registries() {
        for (term, expected) in [
            ("busybox", (HUB, "busybox")),
            ("library/busybox", (HUB, "busybox")),
            ("docker.io/me/app", (HUB, "me/app")),
            ("reg.example:5000/me/app", ("reg.example:5000", "me/app")),
            ("localhost/app", ("localhost", "app")),
        ] {
            assert_eq!(split(term), expected);
        }
    }

    #[tokio::test]
    async fn terms_and_limits_are_checked_first() {
        let registry = Registry::new(super::super::RegistryConfig::default());
        for (term, limit, expected) in [
            ("http://x/y", 0, "Invalid repository name (ex: \"registry.domain.tld/myrepos\")"),
            ("x", 101, "Limit 101 is outside the range of [1, 100]"),
            ("x", -1, "Limit -1 is outside the range of [1, 100]"),
        ] {
            let error = registry.search(term, limit, &Auth::default()).await.expect_err("refused");
            assert_eq!((error.to_string().as_str(), error.status()), (expected, 400));
        }
    }
}

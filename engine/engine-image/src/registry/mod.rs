//! The registry client: pull, push and login over the registry v2 protocol.
//!
//! A blob is verified before it becomes a layer, and credentials are sent only to the origin that they belong to. The
//! client is async, but unpacks layers on blocking threads.

mod auth;
mod download;
mod fetch;
mod http;
mod loopback;
mod manifest;
mod network_error;
mod origin;
mod proxy;
mod pull;
mod push;
mod rejection;
mod retry;
mod search;
mod session;
mod token;
mod transfers;
mod transport;

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use auth::{Auth, AuthConfigs, host_of};
pub use download::Download;
pub use manifest::Resolved;
pub use search::SearchResult;

use crate::error::{ImageError, Result};

const HUB: &str = "docker.io";
const HUB_HOST: &str = "registry-1.docker.io";
/// The timeout for resolving a registry's address in order to decide whether the registry is insecure.
const LOOKUP: Duration = Duration::from_secs(10);

/// How to reach registries.
#[derive(Debug, Clone)]
pub struct RegistryConfig {
    /// The mirrors, which are tried in order before their registry. See [`split_mirror`].
    pub mirrors: Vec<String>,
    /// The hosts (`name[:port]`) and networks (`10.0.0.0/8`) for which TLS may be missing or unverified. 127.0.0.0/8 is
    /// always included.
    pub insecure: Vec<String>,
    /// The directory of per-registry certificates, such as `HOST/ca.crt`.
    pub certificates: PathBuf,
    /// The maximum number of concurrent layer downloads across all pulls.
    pub downloads: usize,
    /// The maximum number of concurrent layer uploads across all pushes.
    pub uploads: usize,
    /// The maximum number of attempts for each layer of a pull.
    pub attempts: u32,
    pub proxies: Proxies,
}

/// The proxy settings. An empty address means no proxy. The local machine is always reached directly.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    /// The proxy for plain HTTP.
    pub http: String,
    /// The proxy for HTTPS.
    pub https: String,
    /// A comma-separated list of the hosts, domains and networks that bypass the proxy.
    pub except: String,
}

impl Default for RegistryConfig {
    fn default() -> Self {
        let certificates = "/etc/docker/certs.d".into();
        Self {
            mirrors: Vec::new(),
            insecure: Vec::new(),
            certificates,
            downloads: 3,
            uploads: 5,
            attempts: 5,
            proxies: Proxies::default(),
        }
    }
}

/// The registry client's retry pause and timeouts. None of them limits the total duration of a transfer.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Timing {
    /// The pause before a retry, which is multiplied by the number of failed attempts.
    pub pause: Duration,
    /// How long to wait for the response headers after a request last made progress. This must allow for a caching
    /// registry, which may fetch a whole layer before it responds.
    pub response: Duration,
    /// The timeout between two chunks of a response.
    pub stall: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            pause: Duration::from_secs(5),
            response: Duration::from_secs(600),
            stall: Duration::from_secs(120),
        }
    }
}

/// The client. Cheap to clone; all clones share connections and running transfers.
#[derive(Clone)]
pub struct Registry {
    inner: Arc<Inner>,
    /// Whether a pull tags the image that it fetched.
    names_images: bool,
    timing: Timing,
}

struct Inner {
    config: RegistryConfig,
    /// The cached HTTP clients, keyed by the host and by whether its certificate is verified. Each client comes with a
    /// stamp of the certificate files that it was built from.
    clients: Mutex<HashMap<(String, bool), (u64, reqwest::Client)>>,
    transfers: transfers::Transfers,
}

/// The result of a successful login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub status: String,
    /// The token to store instead of the password, if the authorization server issues one.
    pub identity_token: String,
}

/// One base URL to try.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Endpoint {
    /// The base URL `https://host[:port]`, without a trailing slash. A mirror's URL may have a path.
    url: String,
    host: String,
    verify: bool,
}

impl Registry {
    pub fn new(config: RegistryConfig) -> Self {
        let inner =
            Inner { transfers: transfers::Transfers::new(&config), config, clients: Mutex::default() };
        Self { inner: Arc::new(inner), names_images: true, timing: Timing::default() }
    }

    /// Returns a copy of this client with different pauses and timeouts.
    #[must_use]
    pub fn with_timing(&self, timing: Timing) -> Self {
        Self { timing, ..self.clone() }
    }

    /// Returns a client that pulls images without creating or changing any image names.
    #[must_use]
    pub fn without_naming(&self) -> Self {
        Self { names_images: false, ..self.clone() }
    }

    /// Returns the mirrors of a domain, in the order to try them.
    async fn mirrors(&self, domain: &str) -> Vec<Endpoint> {
        let mut mirrors = Vec::new();
        for (registry, url) in self.inner.config.mirrors.iter().map(|text| split_mirror(text)) {
            if registry.eq_ignore_ascii_case(domain) {
                mirrors.push(self.mirror(url).await);
            }
        }
        mirrors
    }

    /// Returns the endpoints of a domain's registry, in the order to try them.
    async fn endpoints(&self, domain: &str) -> Vec<Endpoint> {
        let mut endpoints = Vec::new();
        let host = if domain == HUB { HUB_HOST } else { domain };
        let insecure = domain != HUB && self.is_insecure(host).await;
        let url = format!("https://{host}");
        endpoints.push(Endpoint { url, host: host.to_owned(), verify: !insecure });
        if insecure {
            let url = format!("http://{host}");
            endpoints.push(Endpoint { url, host: host.to_owned(), verify: true });
        }
        endpoints
    }

    async fn mirror(&self, url: &str) -> Endpoint {
        let url = if url.contains("://") { url.to_owned() } else { format!("https://{url}") };
        let host = auth::host_of(&url).to_owned();
        let verify = !self.is_insecure(&host).await;
        Endpoint { url: url.trim_end_matches('/').to_owned(), host, verify }
    }

    /// Whether plain HTTP and unverified certificates are accepted from this host. A host name also counts as insecure
    /// if it resolves to an address in an insecure network. A name that does not resolve is treated as secure.
    pub async fn is_insecure(&self, host: &str) -> bool {
        let name = host_name(host);
        let entries = &self.inner.config.insecure;
        if name == "localhost" || entries.iter().any(|entry| entry == host || entry == name) {
            return true;
        }
        let looked_up = tokio::time::timeout(LOOKUP, hostos_names::lookup_async(name)).await;
        let addresses = looked_up.ok().and_then(Result::ok).unwrap_or_default();
        let networks = || entries.iter().filter_map(|entry| entry.split_once('/'));
        addresses.iter().any(|address| {
            address.is_loopback() || networks().any(|(network, bits)| in_network(*address, network, bits))
        })
    }

    fn http(&self, endpoint: &Endpoint) -> Result<http::Http> {
        let routes = proxy::Routes::new(&self.inner.config.proxies, &endpoint.host);
        let may_be_on_workstation = !loopback::fallbacks(&endpoint.host).is_empty();
        Ok(http::Http { client: self.client(endpoint)?, routes, may_be_on_workstation, timing: self.timing })
    }

    fn client(&self, endpoint: &Endpoint) -> Result<reqwest::Client> {
        let key = (endpoint.host.clone(), endpoint.verify);
        let stamp = transport::stamp(&endpoint.host, &self.inner.config);
        let mut clients = self.inner.clients.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some((_, client)) = clients.get(&key).filter(|(built_from, _)| *built_from == stamp) {
            return Ok(client.clone());
        }
        let client = transport::client(&endpoint.host, &self.inner.config, endpoint.verify)?;
        clients.insert(key, (stamp, client.clone()));
        Ok(client)
    }

    /// Verifies credentials for `POST /auth`. Errors use Docker's wording.
    pub async fn login(&self, auth: &Auth) -> Result<Login> {
        let host = auth::host_of(&auth.server_address);
        let domain = if host.is_empty() || host == "index.docker.io" { HUB } else { host };
        let mut session = session::Session::open(self, domain, "", auth, "").await?;
        let identity_token = session.check_login().await?;
        Ok(Login { status: "Login Succeeded".into(), identity_token })
    }
}

/// Splits a mirror's setting, `REGISTRY=URL`, into its two parts. A URL alone is a mirror of Docker Hub.
#[must_use]
pub fn split_mirror(text: &str) -> (&str, &str) {
    match text.split_once('=').filter(|(registry, _)| !registry.contains('/')) {
        Some(("index.docker.io" | HUB_HOST, url)) => (HUB, url),
        Some(parts) => parts,
        None => (HUB, text),
    }
}

/// The host without its port.
fn host_name(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or(rest),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    }
}

fn in_network(address: IpAddr, network: &str, bits: &str) -> bool {
    let Ok(bits) = bits.parse::<u32>() else { return false };
    let shared = |a: &[u8], b: &[u8]| {
        let bit = |bytes: &[u8], at: u32| bytes[(at / 8) as usize] >> (7 - at % 8) & 1;
        bits <= a.len() as u32 * 8 && (0..bits).all(|at| bit(a, at) == bit(b, at))
    };
    match (address, network.parse()) {
        (IpAddr::V4(a), Ok(IpAddr::V4(b))) => shared(&a.octets(), &b.octets()),
        (IpAddr::V6(a), Ok(IpAddr::V6(b))) => shared(&a.octets(), &b.octets()),
        _ => false,
    }
}

fn registry_error(message: impl Into<String>, status: u16) -> ImageError {
    ImageError::Registry { message: message.into(), status }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn endpoints_follow_the_configuration() {
        let config = RegistryConfig {
            mirrors: vec!["http://127.0.0.1:5000".into(), "11.1.2.4=http://127.0.0.1:5001/a=b".into()],
            insecure: vec!["10.0.0.0/8".into(), "reg.local:5000".into(), "fd00::/8".into()],
            ..RegistryConfig::default()
        };
        let registry = Registry::new(config);
        let urls = async |domain: &str| {
            let all = [registry.mirrors(domain).await, registry.endpoints(domain).await].concat();
            all.into_iter().map(|endpoint| endpoint.url).collect::<Vec<_>>()
        };
        assert_eq!(urls("docker.io").await, ["http://127.0.0.1:5000", "https://registry-1.docker.io"]);
        assert_eq!(urls("127.0.0.1:5000").await, ["https://127.0.0.1:5000", "http://127.0.0.1:5000"]);
        assert_eq!(urls("[fd00::1]:5000").await, ["https://[fd00::1]:5000", "http://[fd00::1]:5000"]);
        assert_eq!(urls("11.1.2.3").await, ["https://11.1.2.3"]);
        assert_eq!(urls("11.1.2.4").await, ["http://127.0.0.1:5001/a=b", "https://11.1.2.4"]);
        // `registry.localhost` resolves to 127.0.0.1 without a name server.
        for insecure in ["10.1.2.3:80", "reg.local:5000", "[::1]:5000", "registry.localhost:5000"] {
            assert!(registry.is_insecure(insecure).await, "{insecure}");
        }
        for secure in ["11.1.2.3", "[fe80::1]:5000"] {
            assert!(!registry.is_insecure(secure).await, "{secure}");
        }
    }
}

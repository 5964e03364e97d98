//! Determines which proxy each request uses. If a proxy is broken, only the requests that use it fail, and their errors
//! name the proxy.

use std::net::IpAddr;

use reqwest::Url;

use super::{Proxies, in_network, transport};

const SCHEMES: [&str; 6] = ["http", "https", "socks4", "socks4a", "socks5", "socks5h"];

/// The proxy routing rules of the client for one registry host.
pub(super) struct Routes {
    proxies: Proxies,
    bypassed: String,
}

impl Routes {
    pub(super) fn new(proxies: &Proxies, host: &str) -> Self {
        Self { proxies: proxies.clone(), bypassed: transport::bypassed(&proxies.except, host) }
    }

    /// Returns the name of the proxy for a URL, without credentials. If this fails, the request must not be sent.
    pub(super) fn proxy_for(&self, url: &Url) -> Result<Option<&str>, String> {
        let (setting, address) = match url.scheme() {
            "https" => ("HTTPS_PROXY", &self.proxies.https),
            _ => ("HTTP_PROXY", &self.proxies.http),
        };
        if address.is_empty() || self.is_bypassed(url) {
            return Ok(None);
        }
        let name = address.rsplit('@').next().unwrap_or_default();
        if !is_usable(address) {
            return Err(format!(
                "the proxy {name:?} is unusable: write the engine's {setting} as http://[USER:PASSWORD@]HOST:PORT, \
                 and percent-encode the user and password (# is %23, / is %2F, ? is %3F)"
            ));
        }
        Ok(Some(name))
    }

    /// Whether a URL bypasses the proxy. This mirrors reqwest's logic, because reqwest does not expose its decision.
    fn is_bypassed(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        self.bypassed.split(',').any(|entry| match (host.parse::<IpAddr>(), entry.split_once('/')) {
            (Ok(address), Some((network, bits))) => in_network(address, network, bits),
            (Ok(address), None) => entry.parse::<IpAddr>() == Ok(address),
            (Err(_), _) => {
                let rest = host.strip_suffix(entry.trim_start_matches('.'));
                entry == "*" || rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
        })
    }
}

pub(super) fn is_usable(address: &str) -> bool {
    let (scheme, rest) = address.trim().split_once("://").unwrap_or(("http", address));
    // `user:12#34@host` would parse, as port 12 of the host `user`.
    let is_cut = rest.rsplit_once('@').is_some_and(|(login, _)| login.contains(['#', '/', '?']));
    SCHEMES.contains(&scheme.to_lowercase().as_str()) && !is_cut && reqwest::Proxy::all(address).is_ok()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::registry::{Registry, RegistryConfig};

    /// Starts a server that answers one request, and returns the server's address.
    async fn server(status: &'static str) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await.unwrap();
        });
        address
    }

    fn proxies(address: &str) -> Proxies {
        Proxies { http: address.into(), https: address.into(), except: ".near.test".into() }
    }

    async fn get(url: &str, proxy: &str) -> Result<(), String> {
        let registry = Registry::new(RegistryConfig { proxies: proxies(proxy), ..RegistryConfig::default() });
        registry.download(url).await.map(drop).map_err(|error| error.report())
    }

    #[tokio::test]
    async fn a_malformed_proxy_fails_only_its_own_requests() {
        for proxy in ["http://u:a#secret@p.test:1", "http://u:1/secret@p.test:1", "htp://u:secret@p.test:1"] {
            let registry =
                Registry::new(RegistryConfig { proxies: proxies(proxy), ..RegistryConfig::default() });
            assert!(
                registry.http_client("git.near.test").is_ok() && registry.http_client("far.test").is_err()
            );
            let routes = Routes::new(&proxies(proxy), "r.near.test");
            assert_eq!(routes.proxy_for(&"https://r.near.test".parse().unwrap()), Ok(None));
            let error = routes.proxy_for(&"https://linear.test".parse().unwrap()).unwrap_err();
            assert!(error.contains("percent-encode") && !error.contains("secret"), "{error}");
            assert_eq!(get(&format!("http://{}/", server("200 OK").await), proxy).await, Ok(()));
        }
        assert!(is_usable("u:p@ss@p.test:8888") && is_usable("p.test:8888"));
    }

    #[tokio::test]
    async fn a_proxy_that_fails_is_named() {
        for scheme in ["http", "https", "socks5"] {
            let address = server("403 Forbidden").await;
            let error =
                get("https://far.test/", &format!("{scheme}://u:secret@{address}")).await.unwrap_err();
            assert!(error.contains(&format!("proxy {address}: ")) && !error.contains("secret"), "{error}");
        }
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = closed.local_addr().unwrap().to_string();
        for url in ["http://far.test/", "https://far.test/"] {
            let error = get(url, &address).await.unwrap_err();
            assert!(error.ends_with(&format!("proxy {address}: connection refused")), "{error}");
        }
    }
}

//! Resolves `localhost` in registry names when the engine's machine runs on a user's workstation.
//!
//! `localhost` then means the machine's own registry if one is listening, and otherwise the workstation's registry.
//! This works by resolving the name to the addresses of both, so image names, logins and redirects need no changes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use reqwest::header::{HOST, HeaderValue};
use reqwest::{ClientBuilder, Request};

use super::host_name;

const NAME: &str = "localhost";
const ADDRESS: &str = "127.0.0.1";

/// Returns the workstation's addresses if the registry `host` might be running on the workstation.
pub(super) fn fallbacks(host: &str) -> Vec<IpAddr> {
    let name = host_name(host);
    if [NAME, ADDRESS].contains(&name) || name.ends_with(".localhost") {
        hostos_names::workstation::own_addresses()
    } else {
        Vec::new()
    }
}

/// Configures the HTTP client for `host` to fall back to the workstation after trying this machine.
pub(super) fn extend(client: ClientBuilder, host: &str) -> ClientBuilder {
    let fallbacks = fallbacks(host);
    if fallbacks.is_empty() {
        return client;
    }
    let all = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()].into_iter().chain(fallbacks);
    let all: Vec<_> = all.map(|address| SocketAddr::new(address, 0)).collect();
    client.resolve_to_addrs(NAME, &all).resolve_to_addrs(host_name(host), &all)
}

/// Replaces a loopback address in a request's URL with `localhost`, because literal addresses bypass the resolver. The
/// `Host` header keeps the address.
pub(super) fn connect_by_name(request: &mut Request) {
    if request.url().host_str() == Some(ADDRESS)
        && let Ok(host) = HeaderValue::from_str(request.url().authority())
    {
        request.headers_mut().insert(HOST, host);
        request.url_mut().set_host(Some(NAME)).expect("a URL with a host takes another");
    }
}

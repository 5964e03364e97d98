//! The name resolver that all our programs use, since getaddrinfo does not work in a static executable. It tries
//! address literals, `/etc/hosts`, the host's [`own`] name, the [`workstation`]'s names, and then DNS as configured in
//! `/etc/resolv.conf`. Nothing is cached.
//!
//! Errors read like Go's (`lookup NAME on SERVER: no such host`), because the engine passes them to Docker clients.

pub mod own;
mod query;
mod resolv_conf;
mod search;
#[cfg(test)]
mod tests;
pub mod workstation;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use resolv_conf::ResolvConf;
pub use search::Service;

/// The timeout of asynchronous lookups. A caller that needs a shorter timeout drops the future.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Every address of a host, IPv4 first. Blocks until `deadline` at most.
///
/// # Errors
/// Fails with `NotFound` if the name has no address, and with another error kind if no server responded.
pub fn lookup(host: &str, deadline: Instant) -> io::Result<Vec<IpAddr>> {
    without_dns(host).map_or_else(|| search::addresses(&ResolvConf::load(), host, deadline), Ok)
}

/// Resolves a host name like [`lookup`], but asynchronously.
///
/// # Errors
/// Fails in the same cases as [`lookup`].
pub async fn lookup_async(host: &str) -> io::Result<Vec<IpAddr>> {
    match without_dns(host) {
        Some(addresses) => Ok(addresses),
        None => on_thread(search::addresses, host).await,
    }
}

/// The SRV records of a name such as `_etcd-client._tcp.example.com`, by priority.
///
/// # Errors
/// Fails in the same cases as [`lookup`].
pub async fn services(name: &str) -> io::Result<Vec<Service>> {
    on_thread(search::services, name).await
}

/// The search domains of this host, in order.
#[must_use]
pub fn search_domains() -> Vec<String> {
    ResolvConf::load().search
}

/// Runs a lookup on its own thread. `spawn_blocking` is avoided because a runtime waits for such tasks on shutdown, so
/// an abandoned lookup would delay the program's exit.
async fn on_thread<T: Send + 'static>(
    search: fn(&ResolvConf, &str, Instant) -> io::Result<T>,
    name: &str,
) -> io::Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let name = name.to_owned();
    std::thread::Builder::new().name("dns".into()).spawn(move || {
        let _ = sender.send(search(&ResolvConf::load(), &name, Instant::now() + TIMEOUT));
    })?;
    receiver.await.map_err(io::Error::other)?
}

fn without_dns(host: &str) -> Option<Vec<IpAddr>> {
    match host.trim_matches(['[', ']']).parse() {
        Ok(literal) => Some(vec![literal]),
        Err(_) => local_addresses(&resolv_conf::read("/etc/hosts"), host)
            .or_else(|| own::resolve(host))
            .or_else(|| workstation::addresses(host)),
    }
}

/// Looks up a host in the text of a hosts file. `localhost` and its subdomains need no entry (RFC 6761).
fn local_addresses(hosts: &str, host: &str) -> Option<Vec<IpAddr>> {
    let host = host.trim_end_matches('.');
    let listed = hosts.lines().filter_map(|line| {
        let mut fields = line.split('#').next()?.split_whitespace();
        let address = fields.next()?.parse().ok()?;
        fields.any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(host)).then_some(address)
    });
    let mut addresses: Vec<IpAddr> = listed.collect();
    if addresses.is_empty() {
        let is_loopback = host.rsplit('.').next()?.eq_ignore_ascii_case("localhost");
        return is_loopback.then(|| vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    addresses.sort_by_key(IpAddr::is_ipv6);
    Some(addresses)
}

//! Discovers members through etcd's DNS SRV records, using the resolver in `hostos-names`.

use std::io;

pub use hostos_names::{Service, lookup_async as lookup};

/// Looks up the SRV records `_NAME._tcp.DOMAIN`, ordered by priority.
///
/// # Errors
/// Fails if no DNS server has the records.
pub async fn services(name: &str, domain: &str) -> io::Result<Vec<Service>> {
    hostos_names::services(&format!("_{name}._tcp.{domain}")).await
}

/// Looks up a cluster's client URLs in DNS: first `_etcd-client-ssl._tcp`, then `_etcd-client._tcp` if `insecure` is
/// set. `suffix` distinguishes clusters in one domain, and may be empty.
///
/// # Errors
/// Fails if DNS has no records, or only insecure records that are not allowed.
pub async fn client_urls(domain: &str, suffix: &str, insecure: bool) -> io::Result<Vec<String>> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let urls = |scheme, found: Vec<Service>| -> Vec<String> {
        found.iter().map(|it| format!("{scheme}://{}:{}", it.host, it.port)).collect()
    };
    let with_tls = services(&format!("etcd-client-ssl{suffix}"), domain).await;
    let without = services(&format!("etcd-client{suffix}"), domain).await;
    match (with_tls, without) {
        (Ok(found), Ok(more)) if insecure => Ok([urls("https", found), urls("http", more)].concat()),
        (Ok(found), _) => Ok(urls("https", found)),
        (Err(_), Ok(found)) if insecure => Ok(urls("http", found)),
        (Err(_), Ok(_)) => Err(io::Error::other(format!(
            "{domain} has SRV records only of members without TLS: give --insecure-discovery to use them"
        ))),
        (Err(error), Err(_)) => Err(error),
    }
}

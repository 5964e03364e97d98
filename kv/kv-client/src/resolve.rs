//! Finding members by DNS. The resolver is `hostos-names`; here are etcd's SRV names.

use std::io;

pub use hostos_names::{Service, lookup_async as lookup};

/// Where `_NAME._tcp.DOMAIN` is, by priority.
///
/// # Errors
/// When no server knows of it.
pub async fn services(name: &str, domain: &str) -> io::Result<Vec<Service>> {
    hostos_names::services(&format!("_{name}._tcp.{domain}")).await
}

/// The client URLs of a cluster that DNS knows: those of `_etcd-client-ssl._tcp` with TLS, then those of
/// `_etcd-client._tcp`, if `insecure` allows them. `suffix` distinguishes clusters of one domain; it may be empty.
///
/// # Errors
/// When no server knows any, or only such as are not allowed.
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

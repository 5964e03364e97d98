//! The common setup of all our reqwest clients. They are used for registries, cloud providers and release servers,
//! which need support for redirects and proxies. [`refusal`] decides when such a client repeats a request.
//!
//! For connections between our own programs, use `net-transport`. This crate is separate so that users of
//! `net-transport` need not build reqwest.

pub mod refusal;

use std::net::SocketAddr;
use std::sync::Arc;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// Returns a builder for a client that works in a static program and uses the configuration `tls` from `net-tls`. The
/// caller sets timeouts and proxies.
pub fn builder(tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder().tls_backend_preconfigured(tls).dns_resolver(Arc::new(Resolver))
}

/// Resolves names without getaddrinfo, which a static program cannot call.
struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = hostos_names::lookup_async(name.as_str()).await?;
            Ok(Box::new(found.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}

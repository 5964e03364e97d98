//! Checks that a member's certificate names the address that the member connects from.
//!
//! By default a mismatch is only logged, because clusters that earlier releases created have certificates without the
//! address.

use std::{
    net::IpAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

use crate::config::{Config, host};

/// The longest that the check may delay a connection when a mismatch would only be logged.
const WARNING_TIMEOUT: Duration = Duration::from_millis(20);

pub struct PeerAddressCheck {
    skip: Option<bool>,
    initial_urls: Vec<String>,
    has_warned: AtomicBool,
}

impl PeerAddressCheck {
    pub fn new(config: &Config) -> Self {
        Self {
            skip: config.tuning.peer_skip_client_san_verification,
            initial_urls: config.initial_cluster.values().flatten().cloned().collect(),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Checks a peer's address against its certificate, and returns whether to accept the connection. A wildcard name
    /// in the certificate stands for the hosts in `peer_urls` that match the wildcard.
    pub async fn admits(
        &self,
        certificate: &CertificateDer<'_>,
        from: IpAddr,
        mut peer_urls: Vec<String>,
    ) -> bool {
        if self.skip == Some(true) || self.has_warned.load(Ordering::Relaxed) {
            return true;
        }
        peer_urls.extend_from_slice(&self.initial_urls);
        let names = alternative_names(certificate).unwrap_or_default();
        let matches = matches(&names, from.to_canonical(), &peer_urls);
        if self.skip.is_some() {
            let matches = matches.await;
            if !matches {
                tracing::warn!(%from, ?names, "rejected connection: the member's certificate does not name its address");
            }
            return matches;
        }
        if tokio::time::timeout(WARNING_TIMEOUT, matches).await == Ok(false) {
            self.has_warned.store(true, Ordering::Relaxed);
            tracing::warn!(
                %from, ?names,
                "a member's certificate does not name its address; --peer-skip-client-san-verification=false refuses it"
            );
        }
        true
    }
}

fn alternative_names(certificate: &CertificateDer<'_>) -> Option<Vec<String>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
        _ => None,
    };
    Some(certificate.subject_alternative_name().ok()??.value.general_names.iter().filter_map(text).collect())
}

async fn matches(names: &[String], from: IpAddr, peer_urls: &[String]) -> bool {
    if names.is_empty() || names.contains(&from.to_string()) {
        return true;
    }
    for name in names {
        let hosts: Vec<&str> = match name.strip_prefix('*') {
            Some(domain) => {
                peer_urls.iter().map(|url| host(url)).filter(|host| host.ends_with(domain)).collect()
            }
            None => vec![name],
        };
        for host in hosts {
            if kv_client::resolve::lookup(host).await.is_ok_and(|addresses| addresses.contains(&from)) {
                return true;
            }
        }
    }
    false
}

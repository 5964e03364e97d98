//! Builds all our rustls configurations, and holds all rules for accepting a certificate.
//!
//! [`client`] takes a [`ServerCheck`]. [`server`] takes a client verifier. That is either rustls's own verifier from
//! [`clients_of`], or a wrapper around it: [`ClientCheck`] for kvd, or [`engine_clients_of`] for the engine. The caller
//! adds its own certificate, and formats its own error messages. [`Tls`] is a client configuration read from PEM files.
//!
//! The cryptography comes from ring, and the versions are TLS 1.2 and 1.3 unless the caller restricts them. This crate
//! opens no connection: see `net-transport`.

mod application;
mod client_check;
mod engine_clients;
mod error;
mod files;
mod server_check;
mod version1;
mod worker;

use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientCertVerifierBuilder, WantsServerCert, WebPkiClientVerifier};
use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
};
use x509_parser::time::ASN1Time;

pub use application::Application;
pub use client_check::{AllowedNames, ClientCheck, common_name};
pub use engine_clients::{engine_clients_of, is_machine_certificate};
pub use error::ConfigError;
pub use files::{PEER_PROTOCOL, Tls, Trust, identity};
pub use server_check::{Authorities, ServerCheck};
pub use worker::is_worker_certificate;

/// An unfinished client configuration. To finish it, add the client's certificate or call `with_no_client_auth`.
pub type ClientBuilder = ConfigBuilder<ClientConfig, WantsClientCert>;

/// A server's configuration, which still needs its own certificate.
pub type ServerBuilder = ConfigBuilder<ServerConfig, WantsServerCert>;

/// Returns ring's algorithms, which all our TLS uses.
#[must_use]
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but its replacement is a large C library"
)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Starts building a client configuration that accepts the servers that pass `check`.
#[must_use]
pub fn client(check: ServerCheck) -> ClientBuilder {
    client_restricted(check, rustls::DEFAULT_VERSIONS)
}

/// Builds a client configuration like [`client`], restricted to the given TLS versions.
///
/// # Panics
/// Panics if no version is given.
#[must_use]
pub fn client_restricted(
    check: ServerCheck,
    versions: &[&'static SupportedProtocolVersion],
) -> ClientBuilder {
    let provider = Arc::new(provider());
    let verifier = server_check::Verifier { check, algorithms: provider.signature_verification_algorithms };
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .expect("ring supports every version")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
}

/// Configures a server that verifies clients with `clients`. Without a verifier, the server requests no certificate.
#[must_use]
pub fn server(clients: Option<Arc<dyn ClientCertVerifier>>) -> ServerBuilder {
    server_restricted(clients, rustls::DEFAULT_VERSIONS, ring::DEFAULT_CIPHER_SUITES)
        .expect("ring supports every version")
}

/// Builds a server configuration like [`server`], restricted to the given TLS versions and cipher suites.
///
/// # Errors
/// Fails if none of the cipher suites can be used with the given versions.
pub fn server_restricted(
    clients: Option<Arc<dyn ClientCertVerifier>>,
    versions: &[&'static SupportedProtocolVersion],
    suites: &[SupportedCipherSuite],
) -> Result<ServerBuilder, rustls::Error> {
    let provider = CryptoProvider { cipher_suites: suites.to_vec(), ..provider() };
    let builder = ServerConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(versions)?;
    Ok(match clients {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    })
}

/// Starts building a client verifier. By default it requires a certificate from these CAs.
#[must_use]
pub fn clients_of(roots: Arc<RootCertStore>) -> ClientCertVerifierBuilder {
    WebPkiClientVerifier::builder_with_provider(roots, Arc::new(provider()))
}

/// Returns whether a certificate is valid now and is itself in the trusted list. Small setups use one certificate from
/// `openssl req -x509` both as the CA and as the server's or client's certificate, so there is no chain to verify.
#[must_use]
pub fn is_trusted_itself(
    trusted: &[CertificateDer<'_>],
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> bool {
    let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
    trusted.contains(certificate)
        && x509_parser::parse_x509_certificate(certificate)
            .is_ok_and(|(_, parsed)| now.is_some_and(|now| parsed.validity().is_valid_at(now)))
}

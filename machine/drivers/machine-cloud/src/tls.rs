//! Decides which TLS servers are trusted. A server is verified against the system's CAs together with the public CAs,
//! against a CA file, or against a pinned certificate.

use std::path::Path;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use machine_core::driver::DriverError;
use net_tls::{Authorities, ServerCheck};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The CAs that are trusted by default: the system's CAs and the built-in CAs. `SSL_CERT_FILE` and `SSL_CERT_DIR`
/// replace the system's CAs. The built-in CAs are included because some systems have no CAs of their own.
static SYSTEM: LazyLock<Arc<Authorities>> = LazyLock::new(|| {
    let certificates = rustls_native_certs::load_native_certs().certs;
    let mut roots = roots(&certificates);
    roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    Authorities::new(roots, certificates)
});

/// Whether the innermost cause of a failed request is that the server's certificate was not accepted.
pub(crate) fn is_certificate_error(cause: &(dyn std::error::Error + 'static)) -> bool {
    // `io::Error::source` skips the error that it wraps.
    if let Some(inner) = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        return is_certificate_error(inner);
    }
    // `ServerCheck::Pinned` reports a fingerprint mismatch as `General`.
    matches!(
        cause.downcast_ref::<rustls::Error>(),
        Some(
            rustls::Error::InvalidCertificate(_)
                | rustls::Error::NoCertificatesPresented
                | rustls::Error::General(_)
        )
    )
}

/// The SHA-256 hash of a certificate.
#[derive(Clone, Copy, Debug)]
pub struct Fingerprint([u8; 32]);

impl FromStr for Fingerprint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text.trim().replace(':', ""), &mut hash)
            .map_err(|_| format!("`{text}` is not a SHA-256 fingerprint, which has 64 hexadecimal digits"))?;
        Ok(Self(hash))
    }
}

pub(crate) fn for_endpoint(endpoint: &str, pinned: Option<Fingerprint>) -> ServerCheck {
    match pinned {
        Some(Fingerprint(hash)) => ServerCheck::Pinned(hash),
        None if endpoint.starts_with("http:") => ServerCheck::Roots(RootCertStore::empty().into()),
        None => ServerCheck::RootsOrOwnCa(Arc::clone(&SYSTEM)),
    }
}

pub(crate) fn from_bundle(bundle: &Path) -> Result<ServerCheck, DriverError> {
    let unusable = || DriverError::check(format!("the CA bundle {} is unusable", bundle.display()));
    let text = text_input::read(bundle).map_err(|error| unusable().source(error))?;
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes()).flatten().collect();
    let roots = roots(&certificates);
    if roots.is_empty() {
        return Err(unusable().source("it holds no certificate in PEM format"));
    }
    Ok(ServerCheck::RootsOrOwnCa(Authorities::new(roots, certificates)))
}

fn roots(certificates: &[CertificateDer<'static>]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().cloned());
    roots
}

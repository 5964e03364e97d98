//! Which servers are trusted: those of the system's CAs and the public ones, those of a CA file, or the one with a pinned
//! certificate.

use std::path::Path;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use machine_core::driver::DriverError;
use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// `SSL_CERT_FILE` and `SSL_CERT_DIR` replace the system's CAs. The built-in ones serve systems that have none.
static SYSTEM: LazyLock<Arc<Authorities>> = LazyLock::new(|| {
    let mut system = Authorities::new(rustls_native_certs::load_native_certs().certs);
    system.roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    Arc::new(system)
});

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

#[derive(Debug)]
pub(crate) enum Trust {
    Authorities(Arc<Authorities>),
    Pinned(Fingerprint),
}

#[derive(Debug)]
pub(crate) struct Authorities {
    roots: RootCertStore,
    certificates: Vec<CertificateDer<'static>>,
}

impl Trust {
    pub(crate) fn of(endpoint: &str, pinned: Option<Fingerprint>) -> Self {
        match pinned {
            Some(fingerprint) => Self::Pinned(fingerprint),
            None if endpoint.starts_with("http:") => Self::Authorities(Authorities::new(Vec::new()).into()),
            None => Self::Authorities(Arc::clone(&SYSTEM)),
        }
    }

    pub(crate) fn read(bundle: &Path) -> Result<Self, DriverError> {
        let unusable = || DriverError::check(format!("the CA bundle {} is unusable", bundle.display()));
        let text = text_input::read(bundle).map_err(|error| unusable().source(error))?;
        let authorities =
            Authorities::new(CertificateDer::pem_slice_iter(text.as_bytes()).flatten().collect());
        if authorities.roots.is_empty() {
            return Err(unusable().source("it holds no certificate in PEM format"));
        }
        Ok(Self::Authorities(authorities.into()))
    }
}

impl Authorities {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { roots, certificates }
    }
}

pub(crate) fn config(trust: Trust) -> ClientConfig {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default protocol versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { trust, algorithms }))
        .with_no_client_auth()
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            Trust::Pinned(Fingerprint(pinned)) => {
                let found = digest(&SHA256, certificate);
                if found.as_ref() != pinned {
                    let found = hex::encode(found);
                    return Err(Error::General(format!("its certificate has the fingerprint {found}")));
                }
            }
            Trust::Authorities(trusted) => {
                let (parsed, all) = (ParsedCertificate::try_from(certificate)?, self.algorithms.all);
                match verify_server_cert_signed_by_trust_anchor(&parsed, &trusted.roots, chain, now, all) {
                    // `openssl req -x509` makes one certificate for CA and server. Its dates were checked before this.
                    Err(error)
                        if format!("{error:?}").contains("CaUsedAsEndEntity")
                            && trusted.certificates.iter().any(|it| it == certificate) => {}
                    result => result?,
                }
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

//! Verifies an engine's clients against the CA, but refuses a machine's server certificate.
//!
//! The same CA signs the certificates of all machines and users that share a storage path, such as `~/.rmachine`. Up to
//! 0.4.0, rmachine gave machines both `serverAuth` and `clientAuth`, in certificates that last 1,080 days. Without this
//! check, such a machine could act as a client of other engines. Users' certificates often have both purposes too, so
//! the purposes alone do not identify a machine. Its certificate is instead recognised by the whole profile that
//! rmachine wrote: `serverAuth`, the subject's attributes and the exact validity period. The CA's signature covers that
//! profile, so the holder cannot change it.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::VerifierBuilderError;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_parser::oid_registry::{OID_X509_COMMON_NAME, OID_X509_ORGANIZATION_NAME};

/// The validity period of a machine's certificate: 1,080 days, plus the hour by which rmachine backdates it.
const MACHINE_VALIDITY_SECONDS: i64 = (1080 * 24 + 1) * 3600;

/// Creates a verifier that requires a certificate from these CAs, and refuses the certificates that rmachine issued to
/// machines.
///
/// # Errors
/// Fails if no CA is given.
pub fn engine_clients_of(
    roots: Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
    let by_ca = crate::clients_of(roots).build()?;
    Ok(Arc::new(EngineClients { by_ca }))
}

/// Whether a certificate (DER) has the profile that rmachine gives to a machine's engine. The signature is not verified.
#[must_use]
pub fn is_machine_certificate(certificate: &[u8]) -> bool {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let is_server = matches!(parsed.extended_key_usage(), Ok(Some(usage)) if usage.value.server_auth);
    let attributes = parsed.subject().iter_attributes().map(|attribute| attribute.attr_type());
    let has_subject = attributes.eq(&[OID_X509_ORGANIZATION_NAME, OID_X509_COMMON_NAME]);
    let validity = parsed.validity();
    let seconds = validity.not_after.timestamp() - validity.not_before.timestamp();
    is_server && has_subject && seconds == MACHINE_VALIDITY_SECONDS
}

#[derive(Debug)]
struct EngineClients {
    by_ca: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for EngineClients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_ca.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.by_ca.verify_client_cert(certificate, chain, now)?;
        if is_machine_certificate(certificate) {
            tracing::warn!(
                machine = crate::common_name(certificate),
                "refused a client with a machine's server certificate; clients use cert.pem and key.pem"
            );
            return Err(CertificateError::InvalidPurpose.into());
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_ca.supported_verify_schemes()
    }
}

//! Checks clients' certificates: by the CA, then by the names that flags allow.

use std::sync::Arc;

use kv_client::tls::is_trusted_itself;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{danger::HandshakeSignatureValid, verify_server_name},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{AllowedNames, common_name};

#[derive(Debug)]
pub(super) struct Verifier {
    by_ca: Arc<dyn ClientCertVerifier>,
    /// The CA's certificates, one of which may be the client's own.
    trusted: Vec<CertificateDer<'static>>,
    allowed: AllowedNames,
}

impl Verifier {
    pub(super) fn new(
        by_ca: Arc<dyn ClientCertVerifier>,
        trusted: Vec<CertificateDer<'static>>,
        allowed: AllowedNames,
    ) -> Self {
        Self { by_ca, trusted, allowed }
    }
}

/// Whether a certificate names one of those allowed.
fn is_allowed(certificate: &CertificateDer<'_>, allowed: &AllowedNames) -> bool {
    match allowed {
        AllowedNames::Any => true,
        AllowedNames::Common(names) => common_name(certificate).is_some_and(|name| names.contains(&name)),
        AllowedNames::Hosts(hosts) => ParsedCertificate::try_from(certificate).is_ok_and(|parsed| {
            let names = hosts.iter().filter_map(|host| ServerName::try_from(host.as_str()).ok());
            names.into_iter().any(|name| verify_server_name(&parsed, &name).is_ok())
        }),
    }
}

/// X.509 version 1 has no extensions, and no purpose by which a CA could be told from a client.
fn is_version_1(certificate: &CertificateDer<'_>) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.version().0 == 0)
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.by_ca.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.by_ca.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_ca.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = match self.by_ca.verify_client_cert(certificate, chain, now) {
            Err(Error::InvalidCertificate(CertificateError::Revoked)) => {
                Err(Error::InvalidCertificate(CertificateError::Revoked))
            }
            Err(_) if is_trusted_itself(&self.trusted, certificate, now) => {
                Ok(ClientCertVerified::assertion())
            }
            verified => verified,
        };
        let verified = verified.inspect_err(|_| {
            if is_version_1(certificate) {
                tracing::warn!(
                    name = common_name(certificate),
                    "client's certificate is of X.509 version 1, which is not supported: sign it again with \
                     `openssl x509 -req -extfile FILE`, where FILE says extendedKeyUsage=clientAuth"
                );
            }
        })?;
        if is_allowed(certificate, &self.allowed) {
            return Ok(verified);
        }
        tracing::warn!(
            name = common_name(certificate),
            "client certificate authentication failed: the certificate has none of the allowed names"
        );
        Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure))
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

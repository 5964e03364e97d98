//! Verifies certificates of X.509 version 1, which `openssl x509 -req` creates without `-extfile`. etcd accepts them
//! and rustls does not. They have no extensions, so only the issuer, signature, validity period and revocation are
//! checked.
//!
//! No chain is built: the issuer must be in the trusted file. These certificates name no host, so a server can use one
//! only if the client pins it or skips verification.

use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{
        CertificateDer, CertificateRevocationListDer, SignatureVerificationAlgorithm,
        SubjectPublicKeyInfoDer, UnixTime,
    },
};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, parse_x509_crl, x509::X509Version};

/// A certificate of version 1.
pub(crate) struct Version1<'c> {
    certificate: X509Certificate<'c>,
}

impl<'c> Version1<'c> {
    /// Parses a certificate. Returns `None` unless it has version 1.
    pub(crate) fn parse(der: &'c [u8]) -> Option<Self> {
        let (rest, parsed) = parse_x509_certificate(der).ok()?;
        (rest.is_empty() && parsed.version() == X509Version::V1 && parsed.extensions().is_empty())
            .then_some(Self { certificate: parsed })
    }

    /// Checks that the certificate is signed by a trusted CA, valid now and not revoked.
    pub(crate) fn verify(
        &self,
        trusted: &[CertificateDer<'_>],
        revoked: &[CertificateRevocationListDer<'_>],
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if !trusted.iter().any(|ca| self.is_issued_by(ca)) {
            Err(CertificateError::UnknownIssuer)
        } else if revoked.iter().any(|list| self.is_revoked_by(list)) {
            Err(CertificateError::Revoked)
        } else if now < self.certificate.validity().not_before.timestamp() {
            Err(CertificateError::NotValidYet)
        } else if now > self.certificate.validity().not_after.timestamp() {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    }

    /// Checks that the peer of a TLS 1.2 handshake holds the key.
    pub(crate) fn verify_tls12(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut schemes = algorithms().mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        if schemes
            .any(|(_, candidates)| has_signed(&self.certificate, candidates, message, signed.signature()))
        {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    /// Checks that the peer of a TLS 1.3 handshake holds the key.
    pub(crate) fn verify_tls13(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &self.certificate.public_key().raw.into(),
            signed,
            &algorithms(),
        )
    }

    /// Returns whether `ca` issued the certificate. Returns false for a CA with name constraints, because the
    /// constraints are not evaluated here.
    fn is_issued_by(&self, ca: &[u8]) -> bool {
        parse_x509_certificate(ca).is_ok_and(|(_, ca)| {
            ca.subject().as_raw() == self.certificate.issuer().as_raw()
                && (ca.is_ca() || ca.version() == X509Version::V1)
                && matches!(ca.name_constraints(), Ok(None))
                && has_signed(
                    &ca,
                    algorithms().all,
                    self.certificate.tbs_certificate.as_ref(),
                    &self.certificate.signature_value.data,
                )
        })
    }

    /// Returns whether `list` revokes the certificate. An unreadable list revokes every certificate.
    fn is_revoked_by(&self, list: &[u8]) -> bool {
        let Ok((_, list)) = parse_x509_crl(list) else { return true };
        list.issuer().as_raw() == self.certificate.issuer().as_raw()
            && list.iter_revoked_certificates().any(|entry| *entry.serial() == self.certificate.serial)
    }
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    crate::provider().signature_verification_algorithms
}

fn has_signed(
    signer: &X509Certificate<'_>,
    candidates: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    webpki::RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        candidates.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

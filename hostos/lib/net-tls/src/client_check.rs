//! Verifies client certificates as etcd does, first against the CA and then against the allowed names.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{danger::HandshakeSignatureValid, verify_server_name},
    pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use crate::{Application, application, is_trusted_itself, version1::Version1};

/// The allowed names. A client's certificate must have one of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AllowedNames {
    #[default]
    Any,
    /// The allowed common names.
    Common(Vec<String>),
    /// The allowed subject alternative names.
    Hosts(Vec<String>),
}

/// A client verifier that wraps another verifier. In addition to what that verifier accepts, it accepts the CAs' own
/// certificates and certificates of X.509 version 1. It also requires the client to have an allowed name.
#[derive(Debug)]
pub struct ClientCheck {
    by_ca: Arc<dyn ClientCertVerifier>,
    /// The trusted CA certificates. A client may also present one of them as its own certificate.
    trusted: Vec<CertificateDer<'static>>,
    revoked: Vec<CertificateRevocationListDer<'static>>,
    allowed: AllowedNames,
    accepts_applications: bool,
}

impl ClientCheck {
    /// Wraps the verifier `by_ca`. The caller must have built that verifier from the CA certificates in `trusted` and
    /// the revocation lists in `revoked`.
    #[must_use]
    pub fn new(
        by_ca: Arc<dyn ClientCertVerifier>,
        trusted: Vec<CertificateDer<'static>>,
        revoked: Vec<CertificateRevocationListDer<'static>>,
        allowed: AllowedNames,
    ) -> Self {
        Self { by_ca, trusted, revoked, allowed, accepts_applications: false }
    }

    /// Sets whether an [`Application`] is accepted too. The server must then confine the application to its prefix.
    #[must_use]
    pub fn with_applications(self, accepts_applications: bool) -> Self {
        Self { accepts_applications, ..self }
    }
}

/// Returns a certificate's common name.
#[must_use]
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().next()?.as_str().ok()?.to_owned();
    Some(name).filter(|name| !name.is_empty())
}

/// Returns whether a certificate has one of the allowed names.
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

impl ClientCertVerifier for ClientCheck {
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
        let version1 = Version1::parse(certificate);
        let by_ca = match &version1 {
            Some(it) => it
                .verify(&self.trusted, &self.revoked, now)
                .map(|()| ClientCertVerified::assertion())
                .map_err(Error::from),
            None if self.accepts_applications && Application::of(certificate).is_some() => {
                application::verify(certificate, &self.trusted, &self.revoked, now)
                    .map(|()| ClientCertVerified::assertion())
                    .map_err(Error::from)
            }
            None => self.by_ca.verify_client_cert(certificate, chain, now),
        };
        let verified = match by_ca {
            Err(Error::InvalidCertificate(CertificateError::Revoked)) => {
                Err(Error::InvalidCertificate(CertificateError::Revoked))
            }
            Err(_) if is_trusted_itself(&self.trusted, certificate, now) => {
                Ok(ClientCertVerified::assertion())
            }
            verified => verified,
        };
        let verified = verified.inspect_err(|error| {
            if version1.is_some() && *error == CertificateError::UnknownIssuer.into() {
                tracing::warn!(
                    name = common_name(certificate),
                    "client's certificate is of X.509 version 1, so its issuer must be in the trusted CA file and \
                     have no name constraints; or sign it again with \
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
        Err(Error::InvalidCertificate(CertificateError::NotValidForName))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(it) => it.verify_tls12(message, signature),
            None => self.by_ca.verify_tls12_signature(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(it) => it.verify_tls13(message, signature),
            None => self.by_ca.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_ca.supported_verify_schemes()
    }
}

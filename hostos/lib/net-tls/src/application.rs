//! Certificates of applications, which grant access to one key prefix of the store and nothing else.
//!
//! Their only extended key usage is [`Application::USAGE`]. Because they lack `clientAuth`, they fail the handshake
//! with every server that has not opted in through
//! [`ClientCheck::with_applications`](crate::ClientCheck::with_applications). That includes servers of earlier
//! releases, which would mistake a certificate with an unknown role for an administrator's certificate.

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::{CertificateError, OtherError};
use webpki::{
    BorrowedCertRevocationList, CertRevocationList, EndEntityCert, KeyUsage, RevocationOptionsBuilder,
    UnknownStatusPolicy,
};
use x509_parser::der_parser::Oid;

/// [`Application::USAGE`] in DER.
const USAGE_DER: &[u8] = b"\x2a\x86\x48\x86\xf7\x14\x01\xbe\x40\x93\x7a\xa0\x23\x81\x91\x43\x8a\x32\x81\x9f\x41\x82\xef\x5f\x87\xf6\xd0\x7c\x86\xac\xfa\x07";

/// What the certificate of an application grants.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Application {
    /// The prefix of the keys that the application may access. Never empty.
    pub prefix: String,
    /// Seconds since 1970 at which the certificate expires.
    pub valid_until: i64,
}

impl Application {
    /// The OID of the extended key usage that marks an application. It is a UUID below Microsoft's arc for
    /// self-assigned OIDs. The standard arc for UUIDs, 2.25, is not used because Go cannot parse its large numbers.
    pub const USAGE: &[u64] =
        &[1, 2, 840, 113_556, 1, 8000, 2554, 4131, 18627, 1330, 20417, 47071, 16_623_740, 13_319_431];
    /// The attribute of the subject that holds the prefix: `description`.
    pub const PREFIX_ATTRIBUTE: &[u64] = &[2, 5, 4, 13];

    /// Reads a certificate (DER) without verifying it. Returns `None` unless it has an application's key usage and a
    /// prefix.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let usages = &parsed.extended_key_usage().ok()??.value.other;
        usages.iter().find(|usage| usage.as_bytes() == USAGE_DER)?;
        let attribute = Oid::from(Self::PREFIX_ATTRIBUTE).ok()?;
        let prefix = parsed.subject().iter_by_oid(&attribute).next()?.as_str().ok()?.to_owned();
        let valid_until = parsed.validity().not_after.timestamp();
        (!prefix.is_empty()).then_some(Self { prefix, valid_until })
    }
}

/// Checks that a trusted CA directly signed the certificate for this usage, and that the certificate is valid now and
/// not revoked.
pub(crate) fn verify(
    certificate: &CertificateDer<'_>,
    trusted: &[CertificateDer<'_>],
    revoked: &[CertificateRevocationListDer<'_>],
    now: UnixTime,
) -> Result<(), CertificateError> {
    let check = || {
        let anchors: Vec<_> =
            trusted.iter().map(webpki::anchor_from_trusted_cert).collect::<Result<_, _>>()?;
        let lists = revoked.iter().map(|der| BorrowedCertRevocationList::from_der(der).map(Into::into));
        let lists: Vec<CertRevocationList<'_>> = lists.collect::<Result<_, _>>()?;
        let lists = Vec::from_iter(&lists);
        // Creating the builder fails only if there is no revocation list.
        let revocation = RevocationOptionsBuilder::new(&lists).ok();
        let revocation = revocation.map(|it| it.with_status_policy(UnknownStatusPolicy::Allow).build());
        let algorithms = crate::provider().signature_verification_algorithms.all;
        EndEntityCert::try_from(certificate)?
            .verify_for_usage(algorithms, &anchors, &[], now, KeyUsage::required(USAGE_DER), revocation, None)
            .map(drop)
    };
    // The error variant determines which TLS alert the client gets.
    check().map_err(|error| match error {
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        other => CertificateError::Other(OtherError(std::sync::Arc::new(other))),
    })
}

//! Generates keys and signs certificates.

use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use time::{Duration, OffsetDateTime};

use crate::{AUTHORITY_LIFE, CERTIFICATE_LIFE};

/// How far certificates are backdated, since a machine's clock may be behind the workstation's.
const BACKDATE: Duration = Duration::hours(1);

/// A certificate and its key, both PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate.
    pub cert: String,
    /// The certificate's private key, which is secret.
    pub key: String,
}

impl std::fmt::Debug for Pair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pair").field("cert", &self.cert).finish_non_exhaustive()
    }
}

/// Why a certificate could not be issued or read.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A key could not be generated.
    #[error("could not create a key")]
    MakeKey(#[source] rcgen::Error),
    /// A stored key is invalid.
    #[error("the stored key is unreadable")]
    ReadKey(#[source] rcgen::Error),
    /// A stored certificate is invalid.
    #[error("the stored certificate is unreadable: {0}")]
    ReadCertificate(String),
    /// A name is not allowed in a certificate.
    #[error("`{name}` cannot be used in a certificate")]
    Name {
        /// The invalid name.
        name: String,
        /// The underlying error.
        #[source]
        source: rcgen::Error,
    },
    /// Signing failed.
    #[error("could not sign a certificate")]
    Sign(#[source] rcgen::Error),
}

/// Creates a CA for `organization`.
pub fn authority(organization: &str, now: OffsetDateTime) -> Result<Pair, PkiError> {
    let mut params = params("rmachine authority", organization, now, AUTHORITY_LIFE);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(PkiError::MakeKey)?;
    let cert = params.self_signed(&key).map_err(PkiError::Sign)?;
    Ok(Pair { cert: cert.pem(), key: key.serialize_pem() })
}

/// Issues a certificate for clients of engines.
pub fn client(authority: &Pair, organization: &str, now: OffsetDateTime) -> Result<Pair, PkiError> {
    let mut params = params("rmachine client", organization, now, CERTIFICATE_LIFE);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    sign(authority, params)
}

/// Issues a certificate for a machine's engine under all these names and addresses. It cannot authenticate a client.
pub fn server(
    authority: &Pair,
    organization: &str,
    names: &[String],
    now: OffsetDateTime,
) -> Result<Pair, PkiError> {
    sign(authority, server_params(organization, names, now)?)
}

/// Issues a certificate for the master of a classic swarm that docker-machine created. The swarm manager presents the
/// machine's certificate to the other engines, so this certificate is also valid for client authentication.
pub fn swarm_master(
    authority: &Pair,
    organization: &str,
    names: &[String],
    now: OffsetDateTime,
) -> Result<Pair, PkiError> {
    let mut params = server_params(organization, names, now)?;
    params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    // Use a distinct subject, because our engines refuse a client certificate with the subject of an ordinary machine.
    params.distinguished_name.push(DnType::OrganizationalUnitName, "classic swarm master");
    sign(authority, params)
}

fn server_params(
    organization: &str,
    names: &[String],
    now: OffsetDateTime,
) -> Result<CertificateParams, PkiError> {
    let common = names.first().map_or("rmachine", String::as_str);
    let mut params = params(common, organization, now, CERTIFICATE_LIFE);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    add_names(&mut params, names)?;
    Ok(params)
}

fn add_names(params: &mut CertificateParams, names: &[String]) -> Result<(), PkiError> {
    for name in names {
        let san = match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(
                name.as_str().try_into().map_err(|source| PkiError::Name { name: name.clone(), source })?,
            ),
        };
        if !params.subject_alt_names.contains(&san) {
            params.subject_alt_names.push(san);
        }
    }
    Ok(())
}

fn params(common: &str, organization: &str, now: OffsetDateTime, life: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, organization);
    name.push(DnType::CommonName, common);
    params.distinguished_name = name;
    params.not_before = now - BACKDATE;
    params.not_after = now + life;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params
}

fn sign(authority: &Pair, mut params: CertificateParams) -> Result<Pair, PkiError> {
    let ca_key = crate::key::read(&authority.key)?;
    let issuer = Issuer::from_ca_cert_pem(&authority.cert, ca_key)
        .map_err(|error| PkiError::ReadCertificate(error.to_string()))?;
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate().map_err(PkiError::MakeKey)?;
    let cert = params.signed_by(&key, &issuer).map_err(PkiError::Sign)?;
    Ok(Pair { cert: cert.pem(), key: key.serialize_pem() })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::RootCertStore;
    use rustls_pki_types::pem::PemObject as _;
    use rustls_pki_types::{CertificateDer, UnixTime};

    use super::*;

    #[test]
    fn engines_admit_clients_and_swarm_masters_but_no_machine() {
        let since_epoch = std::time::Duration::from_secs(1_800_000_000);
        let now = OffsetDateTime::UNIX_EPOCH + since_epoch;
        let ca = authority("me", now).unwrap();
        let der = |pair: &Pair| CertificateDer::from_pem_slice(pair.cert.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(der(&ca)).unwrap();
        let roots = Arc::new(roots);
        let standard = net_tls::clients_of(roots.clone()).build().unwrap();
        let ours = net_tls::engine_clients_of(roots).unwrap();
        let names = ["w1".to_owned()];
        let mut both_purposes = server_params("me", &names, now).unwrap();
        both_purposes.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let mut users_own = both_purposes.clone();
        users_own.not_before = now;

        for (holder, pair, expected) in [
            ("a client", client(&ca, "me", now), [true, true]),
            ("a swarm master", swarm_master(&ca, "me", &names, now), [true, true]),
            ("a user with both purposes", sign(&ca, users_own), [true, true]),
            ("a machine", server(&ca, "me", &names, now), [false, false]),
            ("a machine of 0.4.0", sign(&ca, both_purposes), [true, false]),
        ] {
            let certificate = der(&pair.unwrap());
            let time = UnixTime::since_unix_epoch(since_epoch);
            let admitted =
                [&standard, &ours].map(|engine| engine.verify_client_cert(&certificate, &[], time).is_ok());
            assert_eq!(admitted, expected, "{holder}");
        }
    }
}

//! Kubernetes' CAs and the certificates that they sign. Time comes in as an argument.
//!
//! Kubernetes has its own CA, because it signs certificates on request. If it used the cluster's CA, those certificates
//! would give access to kv. Every certificate is valid from 1975 on, so only its expiry matters. A machine therefore
//! accepts the certificate even if the machine's clock is behind.

use std::net::IpAddr;

use base64::Engine as _;
pub use fleet_join::{Pair, PkiError};
use kube_core::Secrets;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

/// How long the certificates of programs and nodes are valid.
pub const LIFE: Duration = Duration::days(90);
/// How long an administrator's certificate is valid.
pub const ADMIN_LIFE: Duration = Duration::days(365);

/// Generates the keys of a new cluster.
///
/// # Errors
/// Fails if the kernel gives no random bytes.
pub fn create_secrets(cluster: &str) -> Result<Secrets, PkiError> {
    let ca = create_ca(&format!("kubernetes {cluster}"))?;
    let front_proxy = create_ca(&format!("kubernetes {cluster} front proxy"))?;
    let random = ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new());
    let random = random.map_err(|_| PkiError::MakeKey(rcgen::Error::RingUnspecified))?;
    Ok(Secrets {
        ca: ca.cert,
        ca_key: ca.key,
        front_proxy_ca: front_proxy.cert,
        front_proxy_ca_key: front_proxy.key,
        service_account_key: KeyPair::generate().map_err(PkiError::MakeKey)?.serialize_pem(),
        encryption_key: base64::engine::general_purpose::STANDARD.encode(random.expose()),
    })
}

/// Creates a CA. It never expires, because its certificate is in every kubeconfig and pod.
fn create_ca(name: &str) -> Result<Pair, PkiError> {
    let mut params = params(name, None);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    let key = KeyPair::generate().map_err(PkiError::MakeKey)?;
    let cert = params.self_signed(&key).map_err(PkiError::Sign)?;
    Ok(Pair { cert: cert.pem(), key: key.serialize_pem() })
}

/// Issues a certificate that gives `user` full access. It is valid for [`ADMIN_LIFE`].
///
/// # Errors
/// Fails if the secrets are damaged.
pub fn admin(secrets: &Secrets, user: &str, now: OffsetDateTime) -> Result<Pair, PkiError> {
    Ca::load(&secrets.ca, &secrets.ca_key)?
        .issue(&Subject::client(user, Some("system:masters")), now + ADMIN_LIFE)
}

/// Derives the public key from a private key, both in PEM. The API server does not do that itself for an ECDSA key in
/// PKCS #8.
///
/// # Errors
/// Fails if the key is unreadable.
pub fn public_key(key: &str) -> Result<String, PkiError> {
    Ok(KeyPair::from_pem(key).map_err(PkiError::ReadKey)?.public_key_pem())
}

/// A kubeconfig, in JSON, that needs no other file. Its cluster, user and context are all called `name`.
#[must_use]
pub fn kubeconfig(name: &str, server: &str, ca: &str, user: &Pair) -> String {
    let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
    kube_core::service::kubeconfig(
        name,
        server,
        "-data",
        [&encode(ca), &encode(&user.cert), &encode(&user.key)],
    )
}

/// Who a certificate is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    user: String,
    group: Option<String>,
    names: Vec<String>,
}

impl Subject {
    /// Returns the subject of a client certificate.
    #[must_use]
    pub fn client(user: &str, group: Option<&str>) -> Self {
        Self { user: user.to_owned(), group: group.map(str::to_owned), names: Vec::new() }
    }

    /// Returns the subject of a server-only certificate. `names` must hold at least one host name or address.
    #[must_use]
    pub fn server(user: &str, names: Vec<String>) -> Self {
        Self { user: user.to_owned(), group: None, names }
    }
}

/// A CA with its key.
pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    /// Loads a CA from its certificate and key in PEM.
    ///
    /// # Errors
    /// The certificate or the key is unreadable, or they do not belong together.
    pub fn load(cert: &str, key: &str) -> Result<Self, PkiError> {
        fleet_join::Authority::load(cert, key)?;
        let issuer = Issuer::from_ca_cert_pem(cert, KeyPair::from_pem(key).map_err(PkiError::ReadKey)?);
        issuer.map(|issuer| Self { issuer }).map_err(|error| PkiError::ReadCertificate(error.to_string()))
    }

    /// Issues a certificate with a new key.
    ///
    /// # Errors
    /// Fails if a name cannot be used in a certificate.
    pub fn issue(&self, subject: &Subject, until: OffsetDateTime) -> Result<Pair, PkiError> {
        let fleet_join::SigningRequest { request, key } = fleet_join::SigningRequest::create(&subject.user)?;
        Ok(Pair { cert: self.sign(&request, subject, until)?, key })
    }

    /// Issues a certificate for the key in a signing request. The rest of the request is ignored.
    ///
    /// # Errors
    /// Fails if the request is not valid, or a name cannot be used in a certificate.
    pub fn sign(&self, request: &str, subject: &Subject, until: OffsetDateTime) -> Result<String, PkiError> {
        let request = CertificateSigningRequestParams::from_pem(request).map_err(PkiError::Request)?;
        let mut params = params(&subject.user, subject.group.as_deref());
        let names = CertificateParams::new(subject.names.clone());
        params.subject_alt_names =
            names.map_err(|_| PkiError::Name(subject.names.join(", ")))?.subject_alt_names;
        params.not_after = until;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![if subject.names.is_empty() {
            ExtendedKeyUsagePurpose::ClientAuth
        } else {
            ExtendedKeyUsagePurpose::ServerAuth
        }];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&request.public_key, &self.issuer).map_err(PkiError::Sign)?.pem())
    }
}

/// Returns certificate parameters with rcgen's default validity, which is from 1975 to 4096.
fn params(user: &str, group: Option<&str>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if let Some(group) = group {
        params.distinguished_name.push(DnType::OrganizationName, group);
    }
    params.distinguished_name.push(DnType::CommonName, user);
    params
}

/// Whether the first certificate of `pem` can be kept: it is for `subject`, and its remaining validity is between a
/// third of `life` and twice `life`. A longer validity means that the signer's clock was far ahead.
#[must_use]
pub fn is_current(pem: &str, subject: &Subject, life: Duration, now: OffsetDateTime) -> bool {
    read(pem).is_some_and(|(found, until)| {
        let canonical =
            |name: &String| name.parse::<IpAddr>().map_or_else(|_| name.clone(), |it| it.to_string());
        (&found.user, &found.group) == (&subject.user, &subject.group)
            && found.names.into_iter().eq(subject.names.iter().map(canonical))
            && (life / 3_i32..life * 2_i32).contains(&(until - now))
    })
}

/// Returns whether the first certificate of `pem` names `ca` as its issuer. Comparing names is enough, because the CAs
/// of one cluster have different subjects.
#[must_use]
pub fn is_issued_by(pem: &str, ca: &str) -> bool {
    let issuer = |pem: &str| {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
        Some(pem.parse_x509().ok()?.issuer().to_string())
    };
    issuer(pem).is_some_and(|name| Some(name) == issuer(ca))
}

/// When the first certificate of `pem` expires.
#[must_use]
pub fn expiry(pem: &str) -> Option<OffsetDateTime> {
    read(pem).map(|(_, until)| until)
}

fn read(pem: &str) -> Option<(Subject, OffsetDateTime)> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let user = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    let group = certificate.subject().iter_organization().next().and_then(|it| it.as_str().ok());
    let subject = Subject { names: fleet_join::names_of(&pem.contents), ..Subject::client(user, group) };
    Some((subject, certificate.validity().not_after.to_datetime()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_replaced_when_it_is_old_or_from_the_future_or_for_another_subject() {
        let secrets = create_secrets("k").expect("secrets");
        let ca = Ca::load(&secrets.ca, &secrets.ca_key).expect("a CA");
        let now = OffsetDateTime::now_utc();
        let subject = Subject::server("a", vec!["a".into(), "10.0.0.1".into(), "0::1".into()]);
        let cert = ca.issue(&subject, now + LIFE).expect("a certificate").cert;
        for (days, current) in [(0, true), (59, true), (61, false), (400, false), (-30, true), (-400, false)]
        {
            assert_eq!(is_current(&cert, &subject, LIFE, now + Duration::days(days)), current, "{days}");
        }
        assert!(!is_current(&cert, &Subject::server("a", vec!["a".into()]), LIFE, now));
        assert!(!is_current("damaged", &subject, LIFE, now));
        let admin = admin(&secrets, "me", now).expect("a certificate").cert;
        assert!(is_current(&admin, &Subject::client("me", Some("system:masters")), ADMIN_LIFE, now));
        assert!(Ca::load(&secrets.ca, &secrets.front_proxy_ca_key).is_err());
    }
}

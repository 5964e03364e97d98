//! TLS of the client side: whom it trusts, and the certificate that it presents. Reads PEM files.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, DigitallySignedStruct, InconsistentKeys, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};
use x509_parser::{public_key::PublicKey, time::ASN1Time};

use crate::ConfigError;

/// Members offer this protocol to each other beside HTTP, so that one port can distinguish them from clients.
pub const PEER_PROTOCOL: &[u8] = b"kv-peer";

/// A rustls configuration for the client side.
#[derive(Debug, Clone)]
pub struct Tls {
    pub(crate) config: Arc<ClientConfig>,
    /// Checked against the server's certificate instead of the endpoint's host, when given.
    pub server_name: Option<String>,
    /// CA, certificate and key, where each connection reads them anew.
    files: Option<Arc<[PathBuf; 3]>>,
    is_peer: bool,
}

/// What a server's certificate is checked against.
#[derive(Debug, Clone, Copy)]
pub enum Trust<'p> {
    /// The CAs of a PEM file.
    Ca(&'p Path),
    /// The CAs that this system trusts.
    System,
    /// Nothing: the connection is encrypted, but the server is not authenticated.
    Anything,
}

impl Tls {
    /// Trusts the CAs in `ca` (PEM, required), and shows `cert` with `key` when both are given.
    ///
    /// # Errors
    /// When a file cannot be read or does not hold what it should.
    pub fn from_files(ca: &Path, cert: Option<&Path>, key: Option<&Path>) -> Result<Self, ConfigError> {
        match (cert, key) {
            (Some(cert), Some(key)) => Self::new(Trust::Ca(ca), Some((cert, key))),
            (None, None) => Self::new(Trust::Ca(ca), None),
            _ => Err(ConfigError::HalfIdentity),
        }
    }

    /// With a certificate and its key to present, if any.
    ///
    /// # Errors
    /// When a file cannot be read or does not hold what it should.
    pub fn new(trust: Trust<'_>, own: Option<(&Path, &Path)>) -> Result<Self, ConfigError> {
        let provider = Arc::new(ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default protocol versions");
        let builder = match trust {
            Trust::Ca(path) => {
                let trusted = TrustedServer::new(certificates(path)?, provider)
                    .ok_or_else(|| ConfigError::Pem { path: path.into(), what: "CA certificate" })?;
                builder.dangerous().with_custom_certificate_verifier(Arc::new(trusted))
            }
            Trust::System => builder.with_root_certificates(system_roots()?),
            Trust::Anything => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyServer(provider)))
            }
        };
        let config = match own {
            Some((cert, key)) => builder.with_client_cert_resolver(identity(cert, key)?),
            None => builder.with_no_client_auth(),
        };
        Ok(Self::from_rustls(Arc::new(config)))
    }

    /// As [`Tls::new`]; with a CA and a certificate, each connection uses the files as they are then.
    ///
    /// # Errors
    /// As [`Tls::new`].
    pub fn reloading(trust: Trust<'_>, own: Option<(&Path, &Path)>) -> Result<Self, ConfigError> {
        let mut tls = Self::new(trust, own)?;
        if let (Trust::Ca(ca), Some((cert, key))) = (trust, own) {
            tls.files = Some(Arc::new([ca, cert, key].map(Path::to_owned)));
        }
        Ok(tls)
    }

    /// The same, offering [`PEER_PROTOCOL`] too.
    #[must_use]
    pub fn for_peers(self) -> Self {
        Self { is_peer: true, ..self }
    }

    /// The configuration of one new connection. While the files are unusable, it is the first one.
    #[must_use]
    pub fn for_protocol(&self, protocol: &[u8]) -> Arc<ClientConfig> {
        let fresh = self
            .files
            .as_deref()
            .and_then(|[ca, cert, key]| Self::new(Trust::Ca(ca), Some((cert, key))).ok());
        let mut config = ClientConfig::clone(&fresh.as_ref().unwrap_or(self).config);
        config.alpn_protocols = vec![protocol.to_vec()];
        config.alpn_protocols.extend(self.is_peer.then(|| PEER_PROTOCOL.to_vec()));
        Arc::new(config)
    }

    /// A configuration made elsewhere. It must offer the ALPN protocol `h2`.
    #[must_use]
    pub fn from_rustls(config: Arc<ClientConfig>) -> Self {
        Self { config, server_name: None, files: None, is_peer: false }
    }
}

/// A certificate and its key, to be presented by a client or a server. One of X.509 version 1, as `openssl x509 -req`
/// makes it without an extension file, is taken too: the other side checks it.
///
/// # Errors
/// When a file cannot be read, the key is of a kind that is not supported, or not the certificate's.
pub fn identity(cert: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, ConfigError> {
    let chain = certificates(cert)?;
    let private = PrivateKeyDer::from_pem_slice(&read(key)?)
        .map_err(|_| ConfigError::Pem { path: key.into(), what: "private key" })?;
    let signing = ring::default_provider().key_provider.load_private_key(private);
    let signing = signing.map_err(|_| ConfigError::Key { path: key.into(), kind: kind(&chain[0]) })?;
    // rustls compares the keys of version 3 only.
    let differs = x509_parser::parse_x509_certificate(&chain[0]).is_ok_and(|(_, parsed)| {
        signing.public_key().is_some_and(|public| public[..] != *parsed.public_key().raw)
    });
    if differs {
        return Err(ConfigError::Identity(InconsistentKeys::KeyMismatch.into()));
    }
    Ok(Arc::new(CertifiedKey::new(chain, signing).into()))
}

/// What kind of key a certificate is for.
fn kind(certificate: &CertificateDer<'_>) -> String {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    match parsed.as_ref().map(|(_, parsed)| parsed.public_key().parsed()) {
        Ok(Ok(PublicKey::RSA(key))) => format!("an RSA key of {} bits", key.key_size()),
        // The size is counted in whole bytes.
        Ok(Ok(PublicKey::EC(point))) if point.key_size() == 528 => "an ECDSA key on P-521".to_owned(),
        Ok(Ok(PublicKey::EC(point))) => format!("an ECDSA key of {} bits", point.key_size()),
        Ok(Ok(PublicKey::DSA(_))) => "a DSA key".to_owned(),
        _ => "a key of an unknown kind".to_owned(),
    }
}

fn system_roots() -> Result<RootCertStore, ConfigError> {
    let mut roots = RootCertStore::empty();
    let (usable, _) = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if usable == 0 { Err(ConfigError::NoSystemCa) } else { Ok(roots) }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let pem = read(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(ConfigError::Pem { path: path.into(), what: "certificate" }),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, ConfigError> {
    std::fs::read(path).map_err(|source| ConfigError::Read { path: path.into(), source })
}

/// Whether a certificate is valid now and itself among the trusted ones. A CA's certificate that is also its server's or
/// client's, as `openssl req -x509` makes it for small setups, has no other chain.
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

/// Accepts certificates of these CAs, and theirs.
#[derive(Debug)]
struct TrustedServer {
    by_ca: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl TrustedServer {
    fn new(trusted: Vec<CertificateDer<'static>>, provider: Arc<CryptoProvider>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        trusted.iter().try_for_each(|der| roots.add(der.clone())).ok()?;
        let by_ca = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
        Some(Self { by_ca, trusted })
    }
}

impl ServerCertVerifier for TrustedServer {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.by_ca.verify_server_cert(certificate, chain, name, ocsp, now) {
            Err(_) if is_trusted_itself(&self.trusted, certificate, now) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.by_ca.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.by_ca.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_ca.supported_verify_schemes()
    }
}

/// Accepts every certificate, but only from who has its key.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    #[test]
    fn a_key_must_be_the_certificates() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = |name: &str, text: String| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).expect("written");
            path
        };
        let [key, other] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
        let params = CertificateParams::new(vec!["a".to_owned()]).expect("a name");
        let cert = file("cert", params.self_signed(&key).expect("a certificate").pem());
        let [key, other] =
            [("key", key), ("other", other)].map(|(name, key)| file(name, key.serialize_pem()));
        assert!(identity(&cert, &key).is_ok());
        let wrong = identity(&cert, &other).expect_err("another key").to_string();
        assert_eq!(wrong, "the certificate and the key do not belong together");
    }

    #[test]
    fn a_ca_may_be_its_own_server() {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec!["kv".to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let own = params.self_signed(&key).expect("a certificate").der().clone();
        let other = params.self_signed(&key).expect("another").der().clone();
        let provider = Arc::new(ring::default_provider());
        let trusted = TrustedServer::new(vec![own.clone()], provider).expect("a CA");
        let verify = |certificate: &CertificateDer<'_>, name: &str, now| {
            let name = ServerName::try_from(name.to_owned()).expect("a name");
            trusted.verify_server_cert(certificate, &[], &name, &[], now)
        };
        let now = UnixTime::now();
        assert!(verify(&own, "kv", now).is_ok());
        assert!(verify(&own, "other", now).is_err(), "another host");
        assert!(verify(&own, "kv", UnixTime::since_unix_epoch(Duration::from_secs(1))).is_err(), "not yet");
        assert!(verify(&other, "kv", now).is_err(), "a certificate that is not among the trusted");
    }
}

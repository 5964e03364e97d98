//! Builds a client's TLS configuration from PEM files, which hold the CAs that it trusts and the certificate that it
//! presents.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, InconsistentKeys, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use x509_parser::public_key::PublicKey;

use crate::{Authorities, ConfigError, ServerCheck};

/// The ALPN protocol that kvd's members offer each other besides HTTP, so that one port can distinguish members from
/// clients.
pub const PEER_PROTOCOL: &[u8] = b"kv-peer";

/// A rustls configuration for the client side.
#[derive(Debug, Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    /// The name to check the server's certificate against, instead of the endpoint's host.
    pub server_name: Option<String>,
    /// The paths of the CA, certificate and key, if they are reloaded for each connection.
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
    /// Any certificate is accepted. The connection is encrypted, but the server is not authenticated.
    Anything,
}

impl Tls {
    /// Trusts the CAs in the PEM file `ca`, and presents `cert` with `key` if both are given.
    ///
    /// # Errors
    /// Fails if a file cannot be read or has invalid contents.
    pub fn from_files(ca: &Path, cert: Option<&Path>, key: Option<&Path>) -> Result<Self, ConfigError> {
        match (cert, key) {
            (Some(cert), Some(key)) => Self::new(Trust::Ca(ca), Some((cert, key))),
            (None, None) => Self::new(Trust::Ca(ca), None),
            _ => Err(ConfigError::HalfIdentity),
        }
    }

    /// Creates a configuration. `own` is the certificate and key to present, if any.
    ///
    /// # Errors
    /// Fails if a file cannot be read or has invalid contents.
    pub fn new(trust: Trust<'_>, own: Option<(&Path, &Path)>) -> Result<Self, ConfigError> {
        let builder = crate::client(match trust {
            Trust::Ca(path) => ServerCheck::RootsOrListed(authorities(path)?),
            Trust::System => ServerCheck::Roots(system_roots()?.into()),
            Trust::Anything => ServerCheck::Any,
        });
        let config = match own {
            Some((cert, key)) => builder.with_client_cert_resolver(identity(cert, key)?),
            None => builder.with_no_client_auth(),
        };
        Ok(Self::from_rustls(Arc::new(config)))
    }

    /// Like [`Tls::new`], but reloads the files for each connection if both a CA and a certificate are given.
    ///
    /// # Errors
    /// Fails if a file cannot be read or has invalid contents.
    pub fn reloading(trust: Trust<'_>, own: Option<(&Path, &Path)>) -> Result<Self, ConfigError> {
        let mut tls = Self::new(trust, own)?;
        if let (Trust::Ca(ca), Some((cert, key))) = (trust, own) {
            tls.files = Some(Arc::new([ca, cert, key].map(Path::to_owned)));
        }
        Ok(tls)
    }

    /// Makes the configuration offer [`PEER_PROTOCOL`] too.
    #[must_use]
    pub fn for_peers(self) -> Self {
        Self { is_peer: true, ..self }
    }

    /// Returns the configuration for a new connection. Falls back to the initial configuration while the files are
    /// unusable.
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

    /// Wraps a rustls configuration, which must offer the ALPN protocol `h2`.
    #[must_use]
    pub fn from_rustls(config: Arc<ClientConfig>) -> Self {
        Self { config, server_name: None, files: None, is_peer: false }
    }
}

/// Loads the certificate and key that a client or server presents. Checking the certificate is left to the peer, so
/// X.509 version 1 is accepted too. `openssl x509 -req` creates that version if it gets no extension file.
///
/// # Errors
/// Fails if a file cannot be read, or the key is unsupported or does not match the certificate.
pub fn identity(cert: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, ConfigError> {
    let chain = certificates(cert)?;
    let private = PrivateKeyDer::from_pem_slice(&read(key)?)
        .map_err(|_| ConfigError::Pem { path: key.into(), what: "private key" })?;
    let signing = crate::provider().key_provider.load_private_key(private);
    let signing = signing.map_err(|_| ConfigError::Key { path: key.into(), kind: kind(&chain[0]) })?;
    // Check here that the key matches the certificate, because rustls can do so only for X.509 version 3.
    let differs = x509_parser::parse_x509_certificate(&chain[0]).is_ok_and(|(_, parsed)| {
        signing.public_key().is_some_and(|public| public[..] != *parsed.public_key().raw)
    });
    if differs {
        return Err(ConfigError::Identity(InconsistentKeys::KeyMismatch.into()));
    }
    Ok(Arc::new(CertifiedKey::new(chain, signing).into()))
}

/// Names the type of a certificate's key.
fn kind(certificate: &CertificateDer<'_>) -> String {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    match parsed.as_ref().map(|(_, parsed)| parsed.public_key().parsed()) {
        Ok(Ok(PublicKey::RSA(key))) => format!("an RSA key of {} bits", key.key_size()),
        // `key_size` rounds up to whole bytes, so 521 bits are reported as 528.
        Ok(Ok(PublicKey::EC(point))) if point.key_size() == 528 => "an ECDSA key on P-521".to_owned(),
        Ok(Ok(PublicKey::EC(point))) => format!("an ECDSA key of {} bits", point.key_size()),
        Ok(Ok(PublicKey::DSA(_))) => "a DSA key".to_owned(),
        _ => "a key of an unknown kind".to_owned(),
    }
}

fn authorities(path: &Path) -> Result<Arc<Authorities>, ConfigError> {
    let listed = certificates(path)?;
    let mut roots = RootCertStore::empty();
    for der in &listed {
        roots.add(der.clone()).map_err(|_| ConfigError::Pem { path: path.into(), what: "CA certificate" })?;
    }
    Ok(Authorities::new(roots, listed))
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

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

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
}

//! The rules by which a client accepts a server's certificate. The server must always prove that it has the key.

use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::is_trusted_itself;
use crate::version1::Version1;

/// Which server certificates a client accepts.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ServerCheck {
    /// A certificate that one of these CAs issued for the server's name.
    Roots(Arc<RootCertStore>),
    /// Accepts the same certificates as `Roots`. As in Go, a listed CA's own certificate is also accepted if it has the
    /// server's name. One certificate from `openssl req -x509` can thus serve as both the CA and the server's
    /// certificate.
    RootsOrOwnCa(Arc<Authorities>),
    /// Accepts the same certificates as `Roots`, and also any listed certificate that is currently valid for the
    /// server's name, regardless of its issuer.
    RootsOrListed(Arc<Authorities>),
    /// A certificate that one of these CAs issued for any name.
    Issuer(Arc<RootCertStore>),
    /// The certificate with this SHA-256 hash, whatever its names and dates.
    Pinned([u8; 32]),
    /// Any certificate. The connection is encrypted, but the server is not authenticated.
    Any,
}

/// The trusted CAs, and the listed certificates that a server may present directly.
#[derive(Debug)]
pub struct Authorities {
    roots: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
}

impl Authorities {
    /// Combines the CAs and the listed certificates. Only `roots` count as issuers.
    #[must_use]
    pub fn new(roots: RootCertStore, listed: Vec<CertificateDer<'static>>) -> Arc<Self> {
        Arc::new(Self { roots, listed })
    }
}

#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) check: ServerCheck,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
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
        let parsed = || ParsedCertificate::try_from(certificate);
        let issued_by = |roots: &RootCertStore| {
            verify_server_cert_signed_by_trust_anchor(&parsed()?, roots, chain, now, self.algorithms.all)
        };
        let has_name = || verify_server_name(&parsed()?, name);
        match &self.check {
            ServerCheck::Roots(roots) => {
                issued_by(roots)?;
                has_name()?;
            }
            ServerCheck::RootsOrOwnCa(trusted) => {
                match issued_by(&trusted.roots) {
                    // The certificate's validity period has already been checked when this error is returned.
                    Err(error)
                        if format!("{error:?}").contains("CaUsedAsEndEntity")
                            && trusted.listed.iter().any(|it| it == certificate) => {}
                    result => result?,
                }
                has_name()?;
            }
            ServerCheck::RootsOrListed(trusted) => {
                match issued_by(&trusted.roots) {
                    Err(_) if is_trusted_itself(&trusted.listed, certificate, now) => {}
                    result => result?,
                }
                has_name()?;
            }
            ServerCheck::Issuer(roots) => issued_by(roots)?,
            ServerCheck::Pinned(pinned) => {
                let found = digest(&SHA256, certificate);
                if found.as_ref() != pinned {
                    let found = hex::encode(found);
                    return Err(Error::General(format!("its certificate has the fingerprint {found}")));
                }
            }
            ServerCheck::Any => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls12(message, signature),
            None => verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Version1::parse(certificate) {
            Some(old) => old.verify_tls13(message, signature),
            None => verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;

    fn params(is_ca: bool) -> CertificateParams {
        let mut params = CertificateParams::new(vec!["kv".to_owned()]).expect("a name");
        if is_ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    }

    /// A CA's certificate and one that it issued, both for the name `kv`.
    fn ca_and_leaf() -> [CertificateDer<'static>; 2] {
        let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
        let ca = params(true).self_signed(&ca_key).expect("a CA");
        let leaf = params(false).signed_by(&key, &Issuer::new(params(true), ca_key)).expect("a certificate");
        [ca.der().clone(), leaf.der().clone()]
    }

    #[test]
    fn each_check_accepts_only_its_own_cases() {
        let [ca, leaf] = ca_and_leaf();
        let [other_ca, other_leaf] = ca_and_leaf();
        let [_, listed] = ca_and_leaf();
        let now = UnixTime::now();
        let early = UnixTime::since_unix_epoch(Duration::from_secs(1));
        let cases = [
            ("issued", &leaf, "kv", now),
            ("misnamed", &leaf, "other", now),
            ("early", &leaf, "kv", early),
            ("foreign", &other_leaf, "kv", now),
            ("ca", &ca, "kv", now),
            ("misnamed-ca", &ca, "other", now),
            ("early-ca", &ca, "kv", early),
            ("foreign-ca", &other_ca, "kv", now),
            ("listed", &listed, "kv", now),
        ];
        let accepted = |check: ServerCheck| {
            let algorithms = crate::provider().signature_verification_algorithms;
            let verifier = Verifier { check, algorithms };
            let passing = cases.iter().filter(|(_, certificate, name, now)| {
                let name = ServerName::try_from(*name).expect("a name");
                verifier.verify_server_cert(certificate, &[], &name, &[], *now).is_ok()
            });
            passing.map(|case| case.0).collect::<Vec<_>>()
        };
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone()).expect("a root");
        let trusted = Authorities::new(roots.clone(), vec![ca.clone(), listed.clone()]);
        let hash = digest(&SHA256, &leaf).as_ref().try_into().expect("32 bytes");

        assert_eq!(accepted(ServerCheck::Roots(roots.clone().into())), ["issued"]);
        assert_eq!(accepted(ServerCheck::RootsOrOwnCa(Arc::clone(&trusted))), ["issued", "ca"]);
        assert_eq!(accepted(ServerCheck::RootsOrListed(trusted)), ["issued", "ca", "listed"]);
        assert_eq!(accepted(ServerCheck::Issuer(roots.into())), ["issued", "misnamed"]);
        assert_eq!(accepted(ServerCheck::Pinned(hash)), ["issued", "misnamed", "early"]);
        assert_eq!(accepted(ServerCheck::Any).len(), cases.len());
    }
}

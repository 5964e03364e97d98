//! Reads private keys in the common formats. Keys are passed to ring as PKCS #8, but OpenSSL and docker-machine also
//! write PKCS #1 ("RSA PRIVATE KEY") and SEC 1 ("EC PRIVATE KEY").

use pkcs8::der::Encode;
use pkcs8::der::asn1::{AnyRef, OctetStringRef};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, PrivateKeyInfoRef};
use rcgen::KeyPair;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

use crate::PkiError;

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const ELLIPTIC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
/// The curves that this crate can sign with: P-256 and P-384.
const CURVES: [ObjectIdentifier; 2] =
    [ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7"), ObjectIdentifier::new_unwrap("1.3.132.0.34")];

/// Checks that this crate can sign with a private key in PEM format.
///
/// # Errors
/// The key cannot be read, or is of a kind that is not supported.
pub fn check_key(pem: &str) -> Result<(), PkiError> {
    read(pem).map(drop)
}

/// Parses a private key in PEM format.
pub(crate) fn read(pem: &str) -> Result<KeyPair, PkiError> {
    let wrapped = |algorithm, parameters: AnyRef<'_>, key: &[u8]| {
        let algorithm = AlgorithmIdentifierRef { oid: algorithm, parameters: Some(parameters) };
        let der = PrivateKeyInfoRef::new(algorithm, OctetStringRef::new(key).ok()?).to_der().ok()?;
        KeyPair::try_from(der).ok()
    };
    let found = match PrivateKeyDer::from_pem_slice(pem.as_bytes()) {
        Ok(PrivateKeyDer::Pkcs1(key)) => wrapped(RSA, AnyRef::NULL, key.secret_pkcs1_der()),
        // The key may not name its curve, so try each curve. Only the right one is accepted.
        Ok(PrivateKeyDer::Sec1(key)) => {
            CURVES.iter().find_map(|curve| wrapped(ELLIPTIC, curve.into(), key.secret_sec1_der()))
        }
        _ => None,
    };
    match found {
        Some(pair) => Ok(pair),
        // If the key is invalid, this parser gives the most useful error.
        None => KeyPair::from_pem(pem).map_err(PkiError::ReadKey),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::PublicKeyData;
    use time::OffsetDateTime;

    use super::*;
    use crate::{Certificate, Pair, key_matches, server};

    #[test]
    fn an_authority_of_docker_machines_signs() {
        let authority = Pair {
            cert: include_str!("../tests/docker-machine/ca.pem").into(),
            key: include_str!("../tests/docker-machine/ca-key.pem").into(),
        };
        assert!(authority.key.starts_with("-----BEGIN RSA PRIVATE KEY-----"));
        assert!(key_matches(&authority.cert, &authority.key));
        let now = OffsetDateTime::from_unix_timestamp(1_800_000_000).expect("a time");
        let machine = server(&authority, "ada", &["w1".to_owned()], now).expect("a certificate");
        assert!(Certificate::read(&machine.cert, &authority.cert).expect("readable").signed_by_authority);
    }

    #[test]
    fn an_elliptic_key_is_the_same_in_either_form() {
        let pair = KeyPair::generate().expect("a key");
        let der = pair.serialize_der();
        let inner = PrivateKeyInfoRef::try_from(der.as_slice()).expect("PKCS #8").private_key.as_bytes();
        let encoded = pkcs8::der::pem::encode_string("EC PRIVATE KEY", pkcs8::LineEnding::LF, inner);
        let read = read(&encoded.expect("PEM")).expect("readable");
        assert_eq!(read.der_bytes(), pair.der_bytes());
        assert!(matches!(super::read("no key"), Err(PkiError::ReadKey(_))));
    }
}

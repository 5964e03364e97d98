//! Signed tokens (`--auth-token=jwt,...`). A token contains its user and expiry time. Members do not store tokens, so a
//! single token cannot be revoked, but any change to users or roles invalidates all tokens.
//!
//! ```text
//! BASE64({"alg":"RS256","typ":"JWT"}).BASE64({"username":"ann","revision":7,"exp":1700000000}).BASE64(signature)
//! ```
//! RFC 7515 defines the token format, and RFC 7518 defines the algorithms.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use ring::hmac;
use rustls::{
    SignatureScheme,
    pki_types::{
        CertificateDer, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
        pem::PemObject,
    },
    sign::SigningKey,
};
use serde::{Deserialize, Serialize};
use x509_parser::{prelude::FromDer as _, x509::SubjectPublicKeyInfo};

/// The default lifetime of a token.
const LIFE: Duration = Duration::from_secs(300);

/// Why the value of `--auth-token` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    #[error("`{0}` is not one of simple and jwt,sign-method=METHOD,pub-key=FILE,priv-key=FILE,ttl=TIME")]
    Options(String),
    #[error("unknown sign-method {0:?}: use RS256, PS256, ES256 or HS256, or one with 384 or 512")]
    Method(String),
    #[error("{0} needs a priv-key, or a pub-key to accept tokens that are signed elsewhere")]
    NoKey(&'static str),
    #[error("could not read the key `{}`: {reason}", .path.display())]
    Read { path: PathBuf, reason: String },
    #[error("`{}` holds no {kind} key that can be used for {method}", .path.display())]
    Key { path: PathBuf, kind: &'static str, method: &'static str },
    #[error("pub-key and priv-key do not belong together")]
    Mismatch,
}

/// How tokens are signed.
enum Algorithm {
    Secret(hmac::Algorithm),
    /// A public-key scheme. For ECDSA, the second field is the byte length of each of the signature's two integers.
    Pair(SignatureScheme, Option<usize>),
}

impl Algorithm {
    fn of(method: &str) -> Option<(&'static str, Self)> {
        Some(match method {
            "RS256" => ("RS256", Self::Pair(SignatureScheme::RSA_PKCS1_SHA256, None)),
            "RS384" => ("RS384", Self::Pair(SignatureScheme::RSA_PKCS1_SHA384, None)),
            "RS512" => ("RS512", Self::Pair(SignatureScheme::RSA_PKCS1_SHA512, None)),
            "PS256" => ("PS256", Self::Pair(SignatureScheme::RSA_PSS_SHA256, None)),
            "PS384" => ("PS384", Self::Pair(SignatureScheme::RSA_PSS_SHA384, None)),
            "PS512" => ("PS512", Self::Pair(SignatureScheme::RSA_PSS_SHA512, None)),
            "ES256" => ("ES256", Self::Pair(SignatureScheme::ECDSA_NISTP256_SHA256, Some(32))),
            "ES384" => ("ES384", Self::Pair(SignatureScheme::ECDSA_NISTP384_SHA384, Some(48))),
            "HS256" => ("HS256", Self::Secret(hmac::HMAC_SHA256)),
            "HS384" => ("HS384", Self::Secret(hmac::HMAC_SHA384)),
            "HS512" => ("HS512", Self::Secret(hmac::HMAC_SHA512)),
            _ => return None,
        })
    }
}

#[derive(Debug)]
enum Key {
    Secret(Box<hmac::Key>),
    Pair {
        scheme: SignatureScheme,
        half: Option<usize>,
        /// The signing key, or `None` if this member only verifies tokens.
        private: Option<Arc<dyn SigningKey>>,
        public: Vec<u8>,
    },
}

/// Issues and verifies tokens.
#[derive(Debug)]
pub struct Jwt {
    method: &'static str,
    key: Key,
    life: Duration,
}

#[derive(Serialize, Deserialize)]
struct Head {
    alg: String,
    #[serde(default)]
    typ: String,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    revision: u64,
    /// The expiry time in seconds since 1970.
    exp: u64,
}

impl Jwt {
    /// Parses `--auth-token`. Returns `None` if it selects simple tokens, which are kept in the store.
    pub(crate) fn of_flag(text: &str) -> Result<Option<Self>, JwtError> {
        let wrong = || JwtError::Options(text.to_owned());
        let mut parts = text.split(',');
        match parts.next().unwrap_or_default() {
            "" | "simple" => return Ok(None),
            "jwt" => {}
            _ => return Err(wrong()),
        }
        let mut options = BTreeMap::new();
        for part in parts {
            let (name, value) = part.split_once('=').ok_or_else(wrong)?;
            if options.insert(name, value).is_some() {
                return Err(wrong());
            }
        }
        let wanted = options.get("sign-method").copied().unwrap_or_default();
        let (method, algorithm) = Algorithm::of(wanted).ok_or_else(|| JwtError::Method(wanted.to_owned()))?;
        let life = match options.get("ttl") {
            None => LIFE,
            Some(text) => go_duration::parse(text).map_err(|_| wrong())?,
        };
        let file = |name: &str| options.get(name).filter(|path| !path.is_empty()).map(PathBuf::from);
        let key = Key::read(method, algorithm, file("priv-key"), file("pub-key"))?;
        Ok(Some(Self { method, key, life }))
    }

    /// Issues a token for a user who was authenticated at this auth revision. Returns `None` if this member only
    /// verifies tokens.
    pub fn make(&self, user: &str, revision: u64, now_ms: i64) -> Option<String> {
        let exp = (now_ms as u64).saturating_add(self.life.as_millis() as u64).div_ceil(1000);
        let head = Head { alg: self.method.to_owned(), typ: "JWT".to_owned() };
        let claims = Claims { username: user.to_owned(), revision, exp };
        let part = |json: serde_json::Result<Vec<u8>>| json.ok().map(|json| BASE64.encode(json));
        let signed_part =
            format!("{}.{}", part(serde_json::to_vec(&head))?, part(serde_json::to_vec(&claims))?);
        let signature = self.key.sign(signed_part.as_bytes())?;
        Some(format!("{signed_part}.{}", BASE64.encode(signature)))
    }

    /// Verifies a token and returns its user and auth revision, or `None` if it is invalid or expired.
    pub fn read(&self, token: &str, now_ms: i64) -> Option<(String, u64)> {
        let (signed_part, signature) = token.rsplit_once('.')?;
        let (head, claims) = signed_part.split_once('.')?;
        let head: Head = serde_json::from_slice(&BASE64.decode(head).ok()?).ok()?;
        // The token must not choose the algorithm that verifies it.
        if head.alg != self.method
            || !self.key.verifies(signed_part.as_bytes(), &BASE64.decode(signature).ok()?)
        {
            return None;
        }
        let claims: Claims = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
        (claims.exp > now_ms as u64 / 1000).then_some((claims.username, claims.revision))
    }
}

impl Key {
    fn read(
        method: &'static str,
        algorithm: Algorithm,
        private: Option<PathBuf>,
        public: Option<PathBuf>,
    ) -> Result<Self, JwtError> {
        let read = |path: &PathBuf| {
            let failed =
                |error: std::io::Error| JwtError::Read { path: path.clone(), reason: error.to_string() };
            std::fs::read(path).map_err(failed)
        };
        let (scheme, half) = match algorithm {
            Algorithm::Secret(algorithm) => {
                let secret = read(&private.ok_or(JwtError::NoKey(method))?)?;
                return Ok(Self::Secret(Box::new(hmac::Key::new(algorithm, &secret))));
            }
            Algorithm::Pair(scheme, half) => (scheme, half),
        };
        let unusable = |path: &PathBuf, kind| JwtError::Key { path: path.clone(), kind, method };
        let given = match &public {
            Some(path) => Some(public_key(&read(path)?).ok_or_else(|| unusable(path, "public"))?),
            None => None,
        };
        let Some(path) = private else {
            let public = given.ok_or(JwtError::NoKey(method))?;
            return Ok(Self::Pair { scheme, half, private: None, public });
        };
        let key = PrivateKeyDer::from_pem_slice(&read(&path)?).ok();
        let key = key.and_then(|key| net_tls::provider().key_provider.load_private_key(key).ok());
        let key = key.filter(|key| key.choose_scheme(&[scheme]).is_some());
        let key = key.ok_or_else(|| unusable(&path, "private"))?;
        let public = key.public_key().and_then(|key| bits(&key)).ok_or_else(|| unusable(&path, "private"))?;
        if given.is_some_and(|given| given != public) {
            return Err(JwtError::Mismatch);
        }
        Ok(Self::Pair { scheme, half, private: Some(key), public })
    }

    fn sign(&self, signed_part: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Secret(key) => Some(hmac::sign(key, signed_part).as_ref().to_vec()),
            Self::Pair { scheme, half, private, .. } => {
                let signature = private.as_ref()?.choose_scheme(&[*scheme])?.sign(signed_part).ok()?;
                half.map_or(Some(signature.clone()), |half| ecdsa::plain(&signature, half))
            }
        }
    }

    fn verifies(&self, signed_part: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Secret(key) => hmac::verify(key, signed_part, signature).is_ok(),
            Self::Pair { scheme, half, public, .. } => {
                let signature = match half {
                    None => signature.to_vec(),
                    Some(half) if signature.len() == 2 * half => ecdsa::der(signature),
                    Some(_) => return false,
                };
                let known = net_tls::provider().signature_verification_algorithms.mapping;
                let algorithms: &[&dyn SignatureVerificationAlgorithm] =
                    known.iter().find(|(known, _)| known == scheme).map_or(&[], |(_, algorithms)| algorithms);
                algorithms.iter().any(|way| way.verify_signature(public, signed_part, &signature).is_ok())
            }
        }
    }
}

/// Extracts the public key from PEM data that holds a key or a certificate.
fn public_key(pem: &[u8]) -> Option<Vec<u8>> {
    if let Ok(key) = SubjectPublicKeyInfoDer::from_pem_slice(pem) {
        return bits(&key);
    }
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).ok()?;
    Some(parsed.public_key().subject_public_key.data.to_vec())
}

fn bits(key: &SubjectPublicKeyInfoDer<'_>) -> Option<Vec<u8>> {
    let (_, parsed) = SubjectPublicKeyInfo::from_der(key).ok()?;
    Some(parsed.subject_public_key.data.to_vec())
}

/// Converts ECDSA signatures between JWT's two concatenated integers and the DER sequence that TLS uses. Every DER
/// length here fits into one byte.
mod ecdsa {
    const SEQUENCE: u8 = 0x30;
    const INTEGER: u8 = 0x02;

    pub(super) fn plain(der: &[u8], half: usize) -> Option<Vec<u8>> {
        let number = |rest: &[u8]| -> Option<(Vec<u8>, usize)> {
            if rest.first() != Some(&INTEGER) {
                return None;
            }
            let length = usize::from(*rest.get(1)?);
            let bytes = rest.get(2..2 + length)?;
            let bytes = &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..];
            let mut padded = vec![0; half.checked_sub(bytes.len())?];
            padded.extend(bytes);
            Some((padded, 2 + length))
        };
        let [SEQUENCE, _, body @ ..] = der else { return None };
        let (mut both, next) = number(body)?;
        both.extend(number(&body[next..])?.0);
        Some(both)
    }

    pub(super) fn der(plain: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        for half in plain.chunks(plain.len().div_ceil(2).max(1)) {
            let zeros = half.iter().take_while(|byte| **byte == 0).count().min(half.len() - 1);
            let number = &half[zeros..];
            let sign = usize::from(number[0] >= 0x80);
            body.extend([INTEGER, (number.len() + sign) as u8]);
            body.extend(std::iter::repeat_n(0, sign).chain(number.iter().copied()));
        }
        [&[SEQUENCE, body.len() as u8][..], &body].concat()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};

    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    fn read(text: &str) -> Jwt {
        Jwt::of_flag(text).expect("good").expect("signed tokens")
    }

    #[test]
    fn a_token_is_its_users_until_it_ends() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = |name: &str, text: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, text).expect("written");
            path.display().to_string()
        };
        for (method, kind) in [
            ("ES256", Some(&PKCS_ECDSA_P256_SHA256)),
            ("ES384", Some(&PKCS_ECDSA_P384_SHA384)),
            ("HS256", None),
        ] {
            let pair = KeyPair::generate_for(kind.unwrap_or(&PKCS_ECDSA_P256_SHA256)).expect("a key");
            let private = file("key.pem", &pair.serialize_pem());
            let jwt = read(&format!("jwt,sign-method={method},priv-key={private},ttl=10s"));
            // Signatures differ each time, also in the length of their numbers.
            for revision in 0..40 {
                let token = jwt.make("ann", revision, NOW).expect("signed");
                assert_eq!(jwt.read(&token, NOW + 9000), Some(("ann".to_owned(), revision)), "{token}");
                assert_eq!(jwt.read(&token, NOW + 10_000), None, "its time is over");
                let (signed_part, signature) = token.rsplit_once('.').expect("three parts");
                let forged = jwt.make("root", revision, NOW).expect("signed");
                let forged = forged.rsplit_once('.').expect("three parts").0;
                assert_eq!(jwt.read(&format!("{forged}.{signature}"), NOW), None);
                assert_eq!(jwt.read(&format!("{signed_part}."), NOW), None);
            }
            if kind.is_some() {
                let params = CertificateParams::new(Vec::new()).expect("no names");
                let certificate = params.self_signed(&pair).expect("a certificate").pem();
                for public in [pair.public_key_pem(), certificate] {
                    let public = file("public.pem", &public);
                    let checks = read(&format!("jwt,sign-method={method},pub-key={public}"));
                    let token = jwt.make("ann", 1, NOW).expect("signed");
                    assert_eq!(checks.read(&token, NOW), Some(("ann".to_owned(), 1)));
                    assert_eq!(checks.make("ann", 1, NOW), None, "it has no key to sign with");
                }
            }
        }
    }

    #[test]
    fn options_that_make_no_sense_are_refused() {
        assert!(matches!(Jwt::of_flag("simple"), Ok(None)));
        for (text, signed_part) in [
            ("magic", "is not one of simple and jwt"),
            ("jwt,sign-method", "is not one of"),
            ("jwt,priv-key=k", "unknown sign-method"),
            ("jwt,sign-method=RS256", "needs a priv-key"),
            ("jwt,sign-method=HS256,pub-key=k", "needs a priv-key"),
            ("jwt,sign-method=RS256,priv-key=/none", "could not read"),
            ("jwt,sign-method=RS256,priv-key=/dev/null", "no private key"),
        ] {
            let error = Jwt::of_flag(text).expect_err(text).to_string();
            assert!(error.contains(signed_part), "{text}: {error}");
        }
    }
}

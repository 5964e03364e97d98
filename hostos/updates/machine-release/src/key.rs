//! The ed25519 key that releases are signed with.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ED25519, UnparsedPublicKey};

/// The bytes that precede the 32 key bytes in the DER encoding of an ed25519 public key (RFC 8410).
pub(crate) const DER_HEAD: [u8; 12] =
    [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The error for a text that is not an ed25519 public key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not an ed25519 public key in PEM")]
pub struct KeyError;

/// A public key that verifies the signatures of releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    bytes: [u8; 32],
}

impl PublicKey {
    /// Reads a public key in PEM, or its base64 part alone.
    ///
    /// # Errors
    /// Fails if the text is a private key, another type of key, or damaged.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let der = pem_content(text).ok_or(KeyError)?;
        let key = der.strip_prefix(&DER_HEAD[..]).ok_or(KeyError)?;
        Ok(Self { bytes: key.try_into().map_err(|_| KeyError)? })
    }

    /// Reads one or more public keys in PEM.
    ///
    /// # Errors
    /// Fails if the text has no key or an invalid key.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, KeyError> {
        let keys: Vec<Self> = text
            .trim()
            .split_inclusive("-----END PUBLIC KEY-----")
            .map(Self::parse)
            .collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(KeyError) } else { Ok(keys) }
    }

    /// Whether any line of `signatures` is a signature of `message` by any of `keys`.
    #[must_use]
    pub fn any_signed(keys: &[Self], message: &[u8], signatures: &[u8]) -> bool {
        let signatures = String::from_utf8_lossy(signatures);
        signatures.lines().any(|signature| keys.iter().any(|key| key.signed(message, signature)))
    }

    /// Returns whether `signature`, in base64, is a valid signature of `message` for this key.
    #[must_use]
    pub fn signed(&self, message: &[u8], signature: &str) -> bool {
        STANDARD.decode(signature.trim()).is_ok_and(|signature| {
            UnparsedPublicKey::new(&ED25519, self.bytes).verify(message, &signature).is_ok()
        })
    }
}

/// Decodes one PEM block, with or without its `BEGIN` and `END` lines.
pub(crate) fn pem_content(text: &str) -> Option<Vec<u8>> {
    let body: String = text.lines().map(str::trim).filter(|line| !line.starts_with("-----")).collect();
    STANDARD.decode(body).ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair as _};

    use super::*;

    /// Creates a signing key, and its public key in PEM.
    pub(crate) fn pair(seed: u8) -> (Ed25519KeyPair, String) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key");
        let der = [&DER_HEAD[..], pair.public_key().as_ref()].concat();
        let pem =
            format!("-----BEGIN PUBLIC KEY-----\r\n{}\r\n-----END PUBLIC KEY-----\r\n", STANDARD.encode(der));
        (pair, pem)
    }

    #[test]
    fn only_the_other_half_of_the_key_signs() {
        let (pair_one, pem) = pair(1);
        let key = PublicKey::parse(&pem).expect("a key");
        assert_eq!(PublicKey::parse(pem.lines().nth(1).expect("its base64")), Ok(key.clone()));
        let signature = STANDARD.encode(pair_one.sign(b"text")) + "\n";
        assert!(key.signed(b"text", &signature));
        assert!(!key.signed(b"texT", &signature));
        assert!(!key.signed(b"text", &STANDARD.encode(pair(2).0.sign(b"text"))));
        assert!(!key.signed(b"text", ""));
    }

    #[test]
    fn other_texts_are_no_key() {
        for text in ["", "AAAA", "-----BEGIN PUBLIC KEY-----", "no key"] {
            assert_eq!(PublicKey::parse(text), Err(KeyError), "{text}");
        }
    }
}

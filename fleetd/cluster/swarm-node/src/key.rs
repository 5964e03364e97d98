//! Symmetric keys (ChaCha20-Poly1305). The unlock key seals a manager's credentials, which include the CA's key. The
//! CA's key seals the data key, and the data key seals secrets.

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use fleet_join::Authority;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

const PREFIX: &str = "SWMKEY-1-";

/// A secret 256-bit key.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    bytes: [u8; 32],
}

impl Key {
    /// Generates a random key.
    #[must_use]
    pub fn random() -> Self {
        Self { bytes: rand::random() }
    }

    /// Derives a key from the CA's private key. All holders of that private key get the same result.
    pub(crate) fn of(authority: &Authority) -> Self {
        Self::of_text(authority.pair().key.trim())
    }

    /// Derives a key from the text of another secret key.
    pub(crate) fn of_text(secret: &str) -> Self {
        let salt = hmac::Key::new(hmac::HMAC_SHA256, b"swarm data key");
        let tag = hmac::sign(&salt, secret.as_bytes());
        Self { bytes: tag.as_ref().try_into().expect("SHA-256 has 32 bytes") }
    }

    /// Returns a secret for one purpose, which does not reveal this key.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.bytes), purpose.as_bytes());
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Parses an unlock key in Docker's text format.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        BASE64.decode(text.trim().strip_prefix(PREFIX)?).ok()?.try_into().ok().map(|bytes| Self { bytes })
    }

    /// Formats the key as the text that [`Key::parse`] accepts.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{PREFIX}{}", BASE64.encode(self.bytes))
    }

    /// Encrypts `plain`. Decryption needs the same `purpose`.
    #[must_use]
    pub fn seal(&self, purpose: &str, plain: &[u8]) -> Vec<u8> {
        let nonce = rand::random::<[u8; NONCE_LEN]>();
        let mut bytes = plain.to_vec();
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(purpose), &mut bytes)
            .expect("the cipher takes gigabytes");
        [&nonce[..], &bytes].concat()
    }

    /// Decrypts the output of [`Key::seal`].
    ///
    /// # Errors
    /// The data was sealed under another key or for another purpose, or was modified.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Vec<u8>> {
        let plain = sealed.split_first_chunk().and_then(|(nonce, rest)| {
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let mut bytes = rest.to_vec();
            self.cipher().open_in_place(nonce, Aad::from(purpose), &mut bytes).ok().map(|it| it.to_vec())
        });
        plain.with_context(|| format!("could not decrypt {purpose}: it is damaged or of another swarm"))
    }

    pub(crate) fn seal_text(&self, purpose: &str, plain: &str) -> String {
        BASE64.encode(self.seal(purpose, plain.as_bytes()))
    }

    pub(crate) fn open_text(&self, purpose: &str, sealed: &str) -> Result<String> {
        Ok(String::from_utf8(self.open(purpose, &BASE64.decode(sealed)?)?)?)
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(
            UnboundKey::new(&CHACHA20_POLY1305, &self.bytes).expect("the length is the cipher's"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_and_purpose_open() {
        let key = Key::random();
        let sealed = key.seal("a", b"text");
        assert_eq!(Key::parse(&key.text()).unwrap().open("a", &sealed).unwrap(), b"text");
        assert!(key.open("b", &sealed).is_err());
        assert!(key.open("a", &sealed[..5]).is_err());
        assert!(Key::random().open("a", &sealed).is_err());
    }
}

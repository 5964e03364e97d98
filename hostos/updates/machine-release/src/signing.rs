//! The private half of a release key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use crate::key::{DER_HEAD, pem_content};

/// The prefix of an ed25519 seed in the PKCS#8 form that OpenSSL writes (RFC 8410).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The error for a text that is not an ed25519 private key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not an unencrypted ed25519 private key in PEM")]
pub struct SigningKeyError;

/// A private key that signs releases and channels.
#[derive(Debug)]
pub struct SigningKey {
    pair: Ed25519KeyPair,
}

impl SigningKey {
    /// Generates a private key, in PEM.
    pub fn generate_pem() -> std::io::Result<String> {
        let mut seed = [0; 32];
        SystemRandom::new()
            .fill(&mut seed)
            .map_err(|_| std::io::Error::other("the system has no random numbers"))?;
        Ok(pem("PRIVATE KEY", &[PKCS8_HEAD, &seed].concat()))
    }

    /// Reads PKCS#8 in PEM.
    pub fn parse(text: &str) -> Result<Self, SigningKeyError> {
        let der = pem_content(text).ok_or(SigningKeyError)?;
        Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der)
            .map(|pair| Self { pair })
            .map_err(|_| SigningKeyError)
    }

    /// Returns the public key, in PEM.
    #[must_use]
    pub fn public_pem(&self) -> String {
        pem("PUBLIC KEY", &[&DER_HEAD[..], self.pair.public_key().as_ref()].concat())
    }

    /// The signature of `message`: one line of base64.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> String {
        STANDARD.encode(self.pair.sign(message)) + "\n"
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
}

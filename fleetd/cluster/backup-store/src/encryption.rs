//! Encrypts and decrypts backups with age. Managers have only a public key, so they cannot read what they have
//! uploaded.

use std::io::{Read, Write};

use age::secrecy::ExposeSecret as _;
use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient};
use anyhow::{Result, bail};

/// The private keys in a file of `age-keygen`, or of [`generate`].
pub struct PrivateKeys {
    identities: Vec<Box<dyn Identity + Send + Sync>>,
}

impl PrivateKeys {
    /// Parses a key file, which must contain at least one key. The error never quotes the file.
    pub fn parse(text: &str) -> Result<Self> {
        match IdentityFile::from_buffer(text.as_bytes()).map(|file| file.into_identities()) {
            Ok(Ok(identities)) if !identities.is_empty() => Ok(Self { identities }),
            _ => bail!("it must have a line that begins with AGE-SECRET-KEY-, and otherwise only comments"),
        }
    }

    /// Returns a decrypting reader. Truncation is detected only when the reader reaches the end.
    pub(crate) fn decrypt(&self, input: impl Read) -> Result<impl Read> {
        let identities = self.identities.iter().map(|identity| identity.as_ref() as &dyn Identity);
        match Decryptor::new(input)?.decrypt(identities) {
            Err(DecryptError::NoMatchingKeys) => bail!("it was encrypted for another key"),
            reader => Ok(reader?),
        }
    }
}

/// Generates a key pair, and returns the text of the key file and the public key.
#[must_use]
pub fn generate() -> (String, String) {
    #[expect(deprecated, reason = "every release of age reads these keys, and the public one fits on a line")]
    let identity = age::x25519::Identity::generate();
    let recipient = identity.to_public().to_string();
    (format!("# public key: {recipient}\n{}\n", identity.to_string().expose_secret()), recipient)
}

/// Checks that `recipient` is a valid age public key, which catches typing mistakes.
pub fn check_recipient(recipient: &str) -> Result<()> {
    parse_recipient(recipient).map(drop)
}

/// Returns an encrypting writer, on which the caller must call `finish`.
pub(crate) fn encrypt<W: Write>(recipient: &str, output: W) -> Result<age::stream::StreamWriter<W>> {
    let recipient = parse_recipient(recipient)?;
    Ok(Encryptor::with_recipients(std::iter::once(recipient.as_ref()))?.wrap_output(output)?)
}

#[expect(deprecated, reason = "`generate` and `age-keygen` create classic keys")]
fn parse_recipient(text: &str) -> Result<Box<dyn Recipient>> {
    if let Ok(recipient) = text.parse::<age::x25519::Recipient>() {
        return Ok(Box::new(recipient));
    }
    match text.parse::<age::pq::Recipient>() {
        Ok(recipient) => Ok(Box::new(recipient)),
        Err(_) => bail!("the recipient is not a valid public key of age; copy it again from the key file"),
    }
}

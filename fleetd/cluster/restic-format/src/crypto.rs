//! restic's encryption, which is AES-256 in counter mode with a Poly1305-AES tag, and its key files.

use aes::cipher::{BlockCipherEncrypt as _, KeyInit as _, KeyIvInit as _, StreamCipher as _};
use aes::{Aes128, Aes256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use poly1305::Poly1305;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use subtle::ConstantTimeEq as _;
use time::OffsetDateTime;

use crate::error::{Result, damaged};

const NONCE: usize = 16;
const TAG: usize = 16;
/// The bytes that sealing adds.
pub(crate) const OVERHEAD: usize = NONCE + TAG;
/// The limit for the product of scrypt's parameters. It allows 512 MiB, and several times the work that restic chooses.
const MAX_COST: u64 = 1 << 22;

/// Bytes that JSON holds in base64.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Base64(pub(crate) Vec<u8>);

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Go writes an empty slice as `null`.
        let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
        BASE64.decode(text).map(Self).map_err(de::Error::custom)
    }
}

/// The keys for encryption and authentication.
pub(crate) struct Key {
    encrypt: [u8; 32],
    k: [u8; 16],
    r: [u8; 16],
}

#[derive(Serialize, Deserialize)]
struct StoredKey {
    mac: StoredMac,
    encrypt: Base64,
}

#[derive(Serialize, Deserialize)]
struct StoredMac {
    k: Base64,
    r: Base64,
}

impl Key {
    pub(crate) fn random() -> Self {
        Self { encrypt: rand::random(), k: rand::random(), r: rand::random() }
    }

    fn from_parts(encrypt: &[u8], k: &[u8], r: &[u8]) -> Option<Self> {
        Some(Self { encrypt: encrypt.try_into().ok()?, k: k.try_into().ok()?, r: r.try_into().ok()? })
    }

    /// Returns a secret that is as stable as this key, and does not reveal it.
    pub(crate) fn derive(&self, purpose: &[u8]) -> [u8; 32] {
        crate::Id::of(&[purpose, &self.encrypt].concat()).0
    }

    /// Appends a nonce, the encrypted `plain` and its tag to `output`.
    pub(crate) fn seal_into(&self, plain: &[u8], output: &mut Vec<u8>) {
        let nonce: [u8; NONCE] = rand::random();
        output.extend_from_slice(&nonce);
        let start = output.len();
        output.extend_from_slice(plain);
        self.apply_keystream(&nonce, &mut output[start..]);
        let tag = self.tag(&nonce, &output[start..]);
        output.extend_from_slice(&tag);
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(NONCE + plain.len() + TAG);
        self.seal_into(plain, &mut output);
        output
    }

    /// Returns `None` if the bytes were changed, or sealed under another key.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE>()?;
        let (encrypted, tag) = rest.split_last_chunk::<TAG>()?;
        if !bool::from(self.tag(nonce, encrypted)[..].ct_eq(&tag[..])) {
            return None;
        }
        let mut plain = encrypted.to_vec();
        self.apply_keystream(nonce, &mut plain);
        Some(plain)
    }

    fn apply_keystream(&self, nonce: &[u8; NONCE], bytes: &mut [u8]) {
        ctr::Ctr128BE::<Aes256>::new(&self.encrypt.into(), &(*nonce).into()).apply_keystream(bytes);
    }

    fn tag(&self, nonce: &[u8; NONCE], encrypted: &[u8]) -> [u8; TAG] {
        let mut pad = aes::Block::from(*nonce);
        Aes128::new(&self.k.into()).encrypt_block(&mut pad);
        let mut key = [0_u8; 32];
        key[..16].copy_from_slice(&self.r);
        key[16..].copy_from_slice(&pad);
        Poly1305::new(&key.into()).compute_unpadded(encrypted).into()
    }
}

/// An object in `keys/`, which holds the repository's key, encrypted with a password.
#[derive(Serialize, Deserialize)]
pub(crate) struct KeyFile {
    #[serde(with = "time::serde::rfc3339")]
    created: OffsetDateTime,
    kdf: String,
    #[serde(rename = "N")]
    n: u32,
    r: u32,
    p: u32,
    salt: Base64,
    data: Base64,
}

impl KeyFile {
    /// Encrypts `key`. scrypt gets a low cost, because the password is a random key itself.
    pub(crate) fn new(key: &Key, password: &str) -> Result<Self> {
        let mut file = Self {
            created: OffsetDateTime::now_utc(),
            kdf: "scrypt".into(),
            n: 64,
            r: 8,
            p: 1,
            salt: Base64(rand::random::<[u8; 64]>().into()),
            data: Base64::default(),
        };
        let mac = StoredMac { k: Base64(key.k.into()), r: Base64(key.r.into()) };
        let stored = StoredKey { mac, encrypt: Base64(key.encrypt.into()) };
        file.data = Base64(file.key_of(password)?.seal(&crate::repository::to_json(&stored)));
        Ok(file)
    }

    /// Returns the repository's key, or `None` if this file is for another password.
    pub(crate) fn open(&self, password: &str) -> Result<Option<Key>> {
        let Some(plain) = self.key_of(password)?.open(&self.data.0) else { return Ok(None) };
        let stored = serde_json::from_slice::<StoredKey>(&plain).ok();
        let key = stored.and_then(|it| Key::from_parts(&it.encrypt.0, &it.mac.k.0, &it.mac.r.0));
        key.map(Some).ok_or_else(|| damaged("its key is not valid"))
    }

    fn key_of(&self, password: &str) -> Result<Key> {
        let unsupported = || damaged("its key file has unsupported parameters");
        let cost = [self.n, self.r, self.p].into_iter().map(u64::from).fold(1, u64::saturating_mul);
        if self.kdf != "scrypt" || !self.n.is_power_of_two() || cost > MAX_COST {
            return Err(unsupported());
        }
        let parameters =
            scrypt::Params::new(self.n.ilog2() as u8, self.r, self.p).map_err(|_| unsupported())?;
        let mut bytes = [0; 64];
        scrypt::scrypt(password.as_bytes(), &self.salt.0, &parameters, &mut bytes)
            .map_err(|_| unsupported())?;
        Key::from_parts(&bytes[..32], &bytes[32..48], &bytes[48..]).ok_or_else(unsupported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let key = Key::random();
        let sealed = key.seal(b"some text");
        assert_eq!(key.open(&sealed).unwrap(), b"some text");
        assert_eq!(Key::random().open(&sealed), None);
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert_eq!(key.open(&changed), None);
            assert_eq!(key.open(&sealed[..index]), None);
        }
    }
}

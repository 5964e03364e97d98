//! Signs a manifest, and verifies a release against the signed manifest. The ed25519 signature is stored as base64 in a
//! file next to the manifest.

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ed25519_dalek::pkcs8::spki::der::pem::LineEnding;
use ed25519_dalek::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey};
use ed25519_dalek::{Signature, Signer as _, SigningKey, VerifyingKey};
use hostos_api::manifest::{FORMAT, MANIFEST_FILE, Manifest, SIGNATURE_FILE};
use sha2::{Digest, Sha256};

/// The file extension of the spare key's public half.
pub(crate) const SPARE_PUBLIC: &str = "spare.pub";

/// Why the signing key is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// The key file could not be read or written.
    #[error("cannot read or write the signing key {}", path.display())]
    File {
        /// The path of the key file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file does not contain a valid key.
    #[error("{} is not an ed25519 key in PKCS#8", path.display())]
    Format {
        /// The path of the key file.
        path: PathBuf,
    },
}

/// Why a release failed verification.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// A file of the release could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The path that could not be read.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The public key is not valid.
    #[error("this is not an ed25519 public key in PEM")]
    Key,
    /// The manifest's signature is not valid.
    #[error("the manifest in {} is not signed by this key", dir.display())]
    Signature {
        /// The release's directory.
        dir: PathBuf,
    },
    /// The manifest could not be parsed.
    #[error("the manifest in {} does not read", dir.display())]
    Manifest {
        /// The release's directory.
        dir: PathBuf,
        /// The error of the JSON parser.
        source: serde_json::Error,
    },
    /// The release has a newer format than this program supports.
    #[error("the release in {} has format {found}, this program knows {FORMAT}", dir.display())]
    Format {
        /// The release's directory.
        dir: PathBuf,
        /// The release's format number.
        found: u32,
    },
    /// A file does not match the manifest.
    #[error("{} is not what the manifest says: the release is damaged", path.display())]
    Damaged {
        /// The path of the damaged file.
        path: PathBuf,
    },
}

/// Signs the contents of a release.
pub struct Signer {
    key: SigningKey,
}

impl Signer {
    /// Loads the key at `path`, generating it first if it is missing.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written, or holds something else.
    pub fn at(path: &Path) -> Result<Self, SignError> {
        load_or_make(path).map(|key| Self { key })
    }

    /// A signature over these bytes, in base64.
    #[must_use]
    pub fn sign(&self, bytes: &[u8]) -> String {
        signature(&self.key, bytes)
    }

    /// Returns the public key in PEM.
    ///
    /// # Errors
    /// The key could not be encoded.
    pub fn public_pem(&self) -> Result<String, SignError> {
        public_pem(&self.key)
    }

    /// Returns the public key on one line, without PEM's header and footer.
    ///
    /// # Errors
    /// The key could not be encoded.
    pub fn public_key(&self) -> Result<String, SignError> {
        let pem = self.public_pem()?;
        Ok(pem.lines().filter(|line| !line.starts_with('-')).collect())
    }
}

pub(crate) fn load_or_make(path: &Path) -> Result<SigningKey, SignError> {
    let file = |source| SignError::File { path: path.to_owned(), source };
    match fs::read_to_string(path) {
        Ok(text) => {
            SigningKey::from_pkcs8_pem(&text).map_err(|_| SignError::Format { path: path.to_owned() })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let key = make(path).map_err(file)?;
            make_spare(path).map_err(file)?;
            Ok(key)
        }
        Err(error) => Err(file(error)),
    }
}

/// Generates a spare key that machines also trust, so that the signing key can be replaced. Builds read only the
/// spare's public half; keep the private half offline.
fn make_spare(signing_key: &Path) -> io::Result<()> {
    let public = signing_key.with_extension(SPARE_PUBLIC);
    if public.exists() {
        return Ok(());
    }
    let spare = make(&signing_key.with_extension("spare.pem"))?;
    fs::write(public, public_pem(&spare).map_err(io::Error::other)?)
}

/// Returns the public half of the spare key that is stored next to `signing_key`, if there is one.
pub(crate) fn spare_public_pem(signing_key: &Path) -> Result<Option<String>, SignError> {
    let path = signing_key.with_extension(SPARE_PUBLIC);
    match fs::read_to_string(&path) {
        Ok(text) if VerifyingKey::from_public_key_pem(&text).is_ok() => Ok(Some(text)),
        Ok(_) => Err(SignError::Format { path }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(SignError::File { path, source }),
    }
}

fn make(path: &Path) -> io::Result<SigningKey> {
    let mut seed = [0; 32];
    fs::File::open("/dev/urandom")?.read_exact(&mut seed)?;
    let key = SigningKey::from_bytes(&seed);
    let text = key.to_pkcs8_pem(LineEnding::LF).map_err(io::Error::other)?;
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())?;
    Ok(key)
}

pub(crate) fn public_pem(key: &SigningKey) -> Result<String, SignError> {
    let text = key.verifying_key().to_public_key_pem(LineEnding::LF);
    text.map_err(|_| SignError::Format { path: PathBuf::from("the public key") })
}

pub(crate) fn signature(key: &SigningKey, bytes: &[u8]) -> String {
    STANDARD.encode(key.sign(bytes).to_bytes()) + "\n"
}

/// Verifies the signature and files of the release in `dir`, and returns its manifest.
pub fn verify(dir: &Path, public_key_pem: &str) -> Result<Manifest, VerifyError> {
    let read = |name: &str| {
        let path = dir.join(name);
        fs::read(&path).map_err(|source| VerifyError::Read { path, source })
    };
    let key = VerifyingKey::from_public_key_pem(public_key_pem).map_err(|_| VerifyError::Key)?;
    let text = read(MANIFEST_FILE)?;
    let signed = STANDARD
        .decode(String::from_utf8_lossy(&read(SIGNATURE_FILE)?).trim())
        .ok()
        .and_then(|bytes| Signature::from_slice(&bytes).ok())
        .is_some_and(|signature| key.verify_strict(&text, &signature).is_ok());
    if !signed {
        return Err(VerifyError::Signature { dir: dir.to_owned() });
    }
    let manifest: Manifest = serde_json::from_slice(&text)
        .map_err(|source| VerifyError::Manifest { dir: dir.to_owned(), source })?;
    if manifest.format != FORMAT {
        return Err(VerifyError::Format { dir: dir.to_owned(), found: manifest.format });
    }
    for (name, file) in &manifest.files {
        let bytes = read(name)?;
        if bytes.len() as u64 != file.size || hex::encode(Sha256::digest(&bytes)) != file.sha256 {
            return Err(VerifyError::Damaged { path: dir.join(name) });
        }
    }
    Ok(manifest)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hostos_api::manifest::{Flavor, ReleaseFile};

    use super::*;

    fn release(dir: &Path, key: &SigningKey) {
        let file = ReleaseFile { sha256: hex::encode(Sha256::digest(b"kernel")), size: 6 };
        let manifest = Manifest {
            format: FORMAT,
            version: "1.2.3".into(),
            flavor: Flavor::Vm,
            kernel_version: "6.1".into(),
            cmdline: String::new(),
            kernel: "vmlinuz".into(),
            initramfs: "initrd.zst".into(),
            files: BTreeMap::from([("vmlinuz".to_owned(), file)]),
            features: Vec::new(),
        };
        let text = serde_json::to_vec(&manifest).unwrap();
        fs::write(dir.join("vmlinuz"), b"kernel").unwrap();
        fs::write(dir.join(MANIFEST_FILE), &text).unwrap();
        fs::write(dir.join(SIGNATURE_FILE), signature(key, &text)).unwrap();
    }

    #[test]
    fn only_the_release_that_was_signed_is_good() {
        let dir = tempfile::tempdir().unwrap();
        let key = load_or_make(&dir.path().join("key.pem")).unwrap();
        let public = public_pem(&load_or_make(&dir.path().join("key.pem")).unwrap()).unwrap();
        release(dir.path(), &key);
        assert_eq!(verify(dir.path(), &public).unwrap().version, "1.2.3");
        fs::write(dir.path().join("vmlinuz"), b"kernal").unwrap();
        assert!(matches!(verify(dir.path(), &public), Err(VerifyError::Damaged { .. })));
        release(dir.path(), &SigningKey::from_bytes(&[7; 32]));
        assert!(matches!(verify(dir.path(), &public), Err(VerifyError::Signature { .. })));
    }
}

//! Reads and writes a member's certificate files.
//!
//! `identity.pem` is authoritative. It holds certificate and key, so that both change at once. `ca.pem`, `cert.pem` and
//! `key.pem` serve daemons that need separate files, and managers also have `ca-key.pem`. Each file is written under a
//! temporary name, synced and renamed. Secrets have mode 0600. If the directory has the set-group-ID bit, its group may
//! also read `key.pem`, so that the group's users can run `etcdctl`.

use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use replace_file::Durability;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use time::OffsetDateTime;

use crate::Joined;

/// A directory with a member's certificates.
#[derive(Clone, Debug)]
pub struct Identity {
    dir: PathBuf,
}

/// Why the files could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file could not be read.
    #[error("could not read {}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A file could not be written.
    #[error("could not write {}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A file lacks the expected content.
    #[error("{} holds no {what}; remove the directory and join again", path.display())]
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// The content that is missing.
        what: &'static str,
    },
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start of the validity period.
    pub from: OffsetDateTime,
    /// The end of the validity period.
    pub until: OffsetDateTime,
}

impl Validity {
    /// Returns whether the certificate is due for renewal: less than a third of its lifetime is left.
    #[must_use]
    pub fn is_old(&self, now: OffsetDateTime) -> bool {
        self.until - now < (self.until - self.from) / 3
    }
}

impl Identity {
    /// Returns the identity stored in `dir`, which need not exist yet.
    #[must_use]
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Returns whether this machine has joined a cluster.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.path("identity.pem").exists()
    }

    /// Returns the path of a file in the directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Saves the credentials from a join or a renewal.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn save(&self, joined: &Joined) -> Result<(), IdentityError> {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        made.map_err(|source| IdentityError::Write { path: self.dir.clone(), source })?;
        self.write("ca.pem", &joined.authority, 0o644)?;
        // Each rewrite would leave another copy of the CA's key in the disk's free blocks.
        let file = self.path("ca-key.pem");
        if let Some(key) = &joined.authority_key
            && (file.is_symlink() || std::fs::read_to_string(&file).ok().as_ref() != Some(key))
        {
            self.write("ca-key.pem", key, 0o600)?;
        }
        self.write("identity.pem", &format!("{}{}", joined.certificate, joined.key), 0o600)?;
        self.write("cert.pem", &joined.certificate, 0o644)?;
        let shared = std::fs::metadata(&self.dir).is_ok_and(|dir| dir.mode() & 0o2000 != 0);
        self.write("key.pem", &joined.key, if shared { 0o640 } else { 0o600 })
    }

    /// Reads the certificate and its key.
    ///
    /// # Errors
    /// The certificate or the key is unreadable or damaged.
    pub fn load(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), IdentityError> {
        let path = self.path("identity.pem");
        let bytes =
            std::fs::read(&path).map_err(|source| IdentityError::Read { path: path.clone(), source })?;
        let damaged = |what| IdentityError::Damaged { path: path.clone(), what };
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| damaged("certificate"))?;
        let key = PrivateKeyDer::from_pem_slice(&bytes).map_err(|_| damaged("key"))?;
        Ok((chain, key))
    }

    /// Reads the authority's certificate.
    ///
    /// # Errors
    /// The CA certificate is unreadable or damaged.
    pub fn authority(&self) -> Result<CertificateDer<'static>, IdentityError> {
        let path = self.path("ca.pem");
        let bytes =
            std::fs::read(&path).map_err(|source| IdentityError::Read { path: path.clone(), source })?;
        CertificateDer::from_pem_slice(&bytes)
            .map_err(|_| IdentityError::Damaged { path, what: "certificate" })
    }

    /// Returns the certificate's validity period.
    ///
    /// # Errors
    /// [`Identity::load`] fails.
    pub fn validity(&self) -> Result<Validity, IdentityError> {
        let (chain, _) = self.load()?;
        let damaged = || IdentityError::Damaged { path: self.path("identity.pem"), what: "certificate" };
        validity(&chain[0]).ok_or_else(damaged)
    }

    fn write(&self, name: &str, text: &str, mode: u32) -> Result<(), IdentityError> {
        let path = self.path(name);
        write_durably(&path, text.as_bytes(), mode).map_err(|source| IdentityError::Write { path, source })
    }
}

/// Returns the validity period of a DER certificate.
#[must_use]
pub(crate) fn validity(certificate: &[u8]) -> Option<Validity> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let validity = certificate.validity();
    Some(Validity { from: validity.not_before.to_datetime(), until: validity.not_after.to_datetime() })
}

/// Replaces a file atomically, even across a power cut.
///
/// # Errors
/// The file cannot be written.
pub fn write_durably(path: &Path, bytes: &[u8], mode: u32) -> std::io::Result<()> {
    replace_file::replace(path, bytes, mode, Durability::Synced)
}

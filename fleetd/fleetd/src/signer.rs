//! The files of the cluster's CA that this machine has: the CA certificate and, on managers, the CA key. These files
//! and the machine's client certificate for the store determine whether the machine is a worker.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use fleet_join::{Authority, CertificateRole, MemberRole, canonical_pem};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// The CA certificate and, on a manager, its key. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Signer {
    certificate: Option<String>,
    authority: Option<Arc<Authority>>,
    has_workers_certificate: bool,
}

impl Signer {
    /// Loads the CA certificate, the CA key and the client certificate for the store. A missing key file is not an
    /// error, since workers and managers may share a configuration.
    pub(crate) fn load(ca: Option<&PathBuf>, key: Option<&PathBuf>, own: Option<&PathBuf>) -> Result<Self> {
        let has_workers_certificate = own.is_some_and(|path| is_workers(path));
        let Some(ca) = ca else { return Ok(Self { has_workers_certificate, ..Self::default() }) };
        let text = std::fs::read_to_string(ca).with_context(|| format!("could not read {}", ca.display()))?;
        let certificate =
            canonical_pem(&text).with_context(|| format!("{} holds no certificate", ca.display()))?;
        let key_text = match key.map(|path| (path, std::fs::read_to_string(path))) {
            Some((_, Ok(text))) => Some(text),
            Some((path, Err(error))) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("could not read {}", path.display()));
            }
            _ => None,
        };
        let authority = match key_text {
            Some(key) => Some(Arc::new(Authority::load(&certificate, &key).context("authority_key_file")?)),
            None => None,
        };
        Ok(Self { certificate: Some(certificate), authority, has_workers_certificate })
    }

    /// Returns whether this machine holds the CA's key.
    pub(crate) fn signs(&self) -> bool {
        self.authority.is_some()
    }

    /// Returns whether the store sees this machine as a worker, and so may deny it access to scheduling and membership.
    pub(crate) fn is_worker(&self) -> bool {
        self.has_workers_certificate && !self.signs()
    }

    /// Returns the CA, if this machine holds its key.
    pub(crate) fn authority(&self) -> Option<&Authority> {
        self.authority.as_deref()
    }

    /// Returns an owned handle to the CA, if this machine holds its key.
    pub(crate) fn into_authority(self) -> Option<Arc<Authority>> {
        self.authority
    }

    /// Returns the CA certificate in canonical form.
    pub(crate) fn authority_certificate(&self) -> Option<String> {
        self.certificate.clone()
    }
}

fn is_workers(certificate: &Path) -> bool {
    let certificate = CertificateDer::from_pem_file(certificate).ok();
    let role = certificate.and_then(|certificate| CertificateRole::of(&certificate));
    matches!(role, Some(CertificateRole::Machine { role: MemberRole::Worker, .. }))
}

//! The cluster's authority as far as this machine has it: its certificate, and on managers its key. By that and by
//! the certificate that it shows the store, a machine is a worker or not.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use fleet_join::{Authority, CertificateRole, MemberRole, canonical_pem};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// What this machine has of the authority. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Signer {
    certificate: Option<String>,
    authority: Option<Arc<Authority>>,
    has_workers_certificate: bool,
}

impl Signer {
    /// From the CA's file, the key's, and the certificate's that the store sees. A key that is not there yet is none: a
    /// worker's configuration may be the same as a manager's.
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

    /// Does this machine hold the key?
    pub(crate) fn signs(&self) -> bool {
        self.authority.is_some()
    }

    /// Is this machine a worker to the store? Such a store may be closed to it where it concerns the scheduler and
    /// who belongs to the cluster.
    pub(crate) fn is_worker(&self) -> bool {
        self.has_workers_certificate && !self.signs()
    }

    /// The authority with its key.
    pub(crate) fn authority(&self) -> Option<&Authority> {
        self.authority.as_deref()
    }

    /// The same, to keep.
    pub(crate) fn into_authority(self) -> Option<Arc<Authority>> {
        self.authority
    }

    /// Its certificate in canonical form.
    pub(crate) fn authority_certificate(&self) -> Option<String> {
        self.certificate.clone()
    }
}

fn is_workers(certificate: &Path) -> bool {
    let certificate = CertificateDer::from_pem_file(certificate).ok();
    let role = certificate.and_then(|certificate| CertificateRole::of(&certificate));
    matches!(role, Some(CertificateRole::Machine { role: MemberRole::Worker, .. }))
}

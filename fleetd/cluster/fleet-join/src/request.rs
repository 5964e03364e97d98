//! The key of a joining machine, which never leaves the machine, and the signing request for that key.

use rcgen::{CertificateParams, DnType, KeyPair};

use crate::PkiError;

/// A locally generated key, and the signing request that proves possession of it.
pub struct SigningRequest {
    /// The signing request in PEM, which is sent to a member.
    pub request: String,
    /// The private key in PEM, which stays on this machine.
    pub key: String,
}

impl std::fmt::Debug for SigningRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningRequest").finish_non_exhaustive()
    }
}

impl SigningRequest {
    /// Generates a key and a signing request.
    ///
    /// # Errors
    /// The key could not be generated.
    pub fn create(machine_id: &str) -> Result<Self, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, machine_id);
        let key = KeyPair::generate().map_err(PkiError::MakeKey)?;
        let request = params.serialize_request(&key).map_err(PkiError::Sign)?;
        let request = request.pem().map_err(PkiError::Sign)?;
        Ok(Self { request, key: key.serialize_pem() })
    }
}

//! A CA that writes its certificates and keys as PEM files into one directory.

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// A CA whose certificate is `ca.pem` in its directory.
pub struct Authority {
    dir: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a CA with this common name, and its directory if that is missing.
    #[must_use]
    pub fn new(dir: &Path, name: &str) -> Self {
        std::fs::create_dir_all(dir).expect("a directory");
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        std::fs::write(dir.join("ca.pem"), certificate.pem()).expect("it is written");
        Self { dir: dir.to_owned(), issuer: Issuer::new(params, key) }
    }

    /// Returns the directory of the CA's files.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Issues a certificate for a host name or address, and writes it to `NAME.pem` and its key to `NAME-key.pem`.
    /// `unit` is the organizational unit, and is omitted if empty. Returns the two paths.
    pub fn issue(&self, name: &str, unit: &str, host: &str) -> (PathBuf, PathBuf) {
        let mut params = CertificateParams::new(vec![host.to_owned()]).expect("a host");
        params.distinguished_name.push(DnType::CommonName, name);
        if !unit.is_empty() {
            params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
        }
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let paths = (self.dir.join(format!("{name}.pem")), self.dir.join(format!("{name}-key.pem")));
        std::fs::write(&paths.0, certificate.pem()).expect("it is written");
        std::fs::write(&paths.1, key.serialize_pem()).expect("it is written");
        paths
    }
}

//! A self-signed certificate for a member without a configured certificate. It provides encryption but no
//! authentication, so callers must skip verification.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose,
};
use replace_file::Durability;
use time::{Duration, OffsetDateTime};

use super::{TlsError, certificates};

/// The location and subject of a self-signed certificate.
#[derive(Debug, Clone)]
pub struct SelfSigned {
    pub dir: PathBuf,
    /// Names and addresses of the server.
    pub hosts: Vec<String>,
    pub years: u16,
}

impl SelfSigned {
    pub(crate) fn cert(&self) -> PathBuf {
        self.dir.join("cert.pem")
    }

    pub(crate) fn key(&self) -> PathBuf {
        self.dir.join("key.pem")
    }

    /// Creates the certificate and key, unless valid files exist from an earlier start.
    pub(super) fn prepare(&self) -> Result<(), TlsError> {
        if self.is_good() {
            return Ok(());
        }
        let failed = |reason: String| TlsError::SelfSigned { dir: self.dir.clone(), reason };
        let key = KeyPair::generate().map_err(|error| failed(error.to_string()))?;
        let cert = self.params().and_then(|params| params.self_signed(&key));
        let cert = cert.map_err(|error| failed(error.to_string()))?.pem();
        self.store(&cert, &key.serialize_pem()).map_err(|error| failed(error.to_string()))?;
        tracing::info!(dir = %self.dir.display(), years = self.years, "self-signed certificate created");
        Ok(())
    }

    /// Returns whether the certificate and key files exist and stay valid for at least another day.
    fn is_good(&self) -> bool {
        let ends = certificates(&self.cert()).ok().and_then(|chain| {
            let (_, parsed) = x509_parser::parse_x509_certificate(&chain[0]).ok()?;
            Some(parsed.validity().not_after.timestamp())
        });
        let tomorrow = (OffsetDateTime::now_utc() + Duration::days(1)).unix_timestamp();
        self.key().exists() && ends.is_some_and(|ends| ends > tomorrow)
    }

    fn params(&self) -> Result<CertificateParams, rcgen::Error> {
        let mut params = CertificateParams::new(self.hosts.clone())?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "etcd");
        params.not_before = OffsetDateTime::now_utc() - Duration::minutes(5);
        params.not_after = params.not_before + Duration::days(365) * i32::from(self.years);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params)
    }

    fn store(&self, cert: &str, key: &str) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        write(&self.key(), key)?;
        write(&self.cert(), cert)
    }
}

/// Writes a file that only its owner can read.
fn write(path: &Path, text: &str) -> io::Result<()> {
    replace_file::replace(path, text, 0o600, Durability::OldOrNew)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_kept_until_it_ends() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let own = SelfSigned { dir: dir.path().join("fixtures/client"), hosts, years: 1 };
        own.prepare().expect("made");
        let first = fs::read(own.cert()).expect("there");
        own.prepare().expect("there");
        assert_eq!(fs::read(own.cert()).expect("there"), first);
        let ended = SelfSigned { years: 0, ..own.clone() };
        fs::remove_file(own.cert()).expect("there");
        ended.prepare().expect("made");
        let second = fs::read(own.cert()).expect("there");
        own.prepare().expect("made again");
        assert_ne!(fs::read(own.cert()).expect("there"), second);
    }
}

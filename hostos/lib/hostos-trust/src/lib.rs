//! Loads the CAs that a machine trusts: the public CAs, and those added by its administrator, its workstation or its
//! creator. This crate only reads files and does not verify connections.

pub mod bundle;
mod pem;

use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

pub use pem::{certificates, read, to_pem};

/// Where PID 1 puts the CAs of the workstation.
pub const WORKSTATION_CERTS: &str = "/run/hostos/certs";

/// Where PID 1 puts the workstation's `~/.docker/certs.d`.
pub const WORKSTATION_CERTS_D: &str = "/run/hostos/certs.d";

/// The directories in which every file is read for CAs, whatever its name.
const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// The paths at which some distributions keep their only CA bundle.
const BUNDLES: [&str; 2] = ["/etc/ssl/cert.pem", "/etc/ssl/ca-bundle.pem"];

/// The CA of the machine's creator, which signed its engine's certificate.
const CREATOR: &str = "/etc/docker/ca.pem";

/// The CAs that a program on this machine trusts by default.
#[must_use]
pub fn roots() -> RootCertStore {
    let mut sources = Sources::system();
    sources.files.push(CREATOR.into());
    sources.load().0
}

/// Adds the certificates of the bundle `pem`, and returns their number.
pub fn add_pem(roots: &mut RootCertStore, pem: &[u8]) -> usize {
    roots.add_parsable_certificates(certificates(pem)).0
}

/// Whether every machine trusts this CA already.
#[must_use]
pub fn is_public(certificate: &CertificateDer<'_>) -> bool {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates([certificate.clone()]);
    store.roots.first().is_some_and(|root| webpki_roots::TLS_SERVER_ROOTS.contains(root))
}

/// Where trusted certificates come from.
#[derive(Debug)]
#[non_exhaustive]
pub struct Sources {
    /// Whether the built-in public roots are trusted.
    pub public: bool,
    /// The files with trusted certificates.
    pub files: Vec<PathBuf>,
}

impl Sources {
    /// Returns the system's current sources. As in Go, `SSL_CERT_FILE` replaces the public roots, and `SSL_CERT_DIR`
    /// replaces the directories.
    #[must_use]
    pub fn system() -> Self {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let directories = match variable("SSL_CERT_DIR") {
            Some(list) => std::env::split_paths(&list).collect(),
            None => DIRECTORIES.map(PathBuf::from).to_vec(),
        };
        Self::new(variable("SSL_CERT_FILE").map(PathBuf::from), directories)
    }

    fn new(bundle: Option<PathBuf>, mut directories: Vec<PathBuf>) -> Self {
        let bundle = bundle.filter(|path| path.is_file());
        let public = bundle.is_none();
        let mut files = bundle.map_or_else(|| BUNDLES.map(PathBuf::from).to_vec(), |path| vec![path]);
        directories.push(WORKSTATION_CERTS.into());
        files.extend(directories.iter().flat_map(|directory| files_in(directory)));
        Self { public, files }
    }

    /// Returns a store with all trusted roots, and a list of just the certificates that came from files. An unreadable
    /// file is skipped. If a connection needs a CA from that file, the connection fails with a certificate error.
    #[must_use]
    pub fn load(&self) -> (RootCertStore, Vec<CertificateDer<'static>>) {
        let mut roots = RootCertStore::empty();
        if self.public {
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        let mut seen = BTreeSet::new();
        let mut own = Vec::new();
        for (index, path) in self.files.iter().enumerate() {
            let bytes = pem::contents(path).unwrap_or_default();
            let replaces_public = !self.public && index == 0;
            let appended = if replaces_public { None } else { bundle::appended(&bytes) };
            own.extend(certificates(appended.unwrap_or(&bytes)));
        }
        own.retain(|certificate| seen.insert(certificate.to_vec()));
        roots.add_parsable_certificates(own.iter().cloned());
        (roots, own)
    }
}

/// The entries of a directory, sorted, without the links that OpenSSL's `rehash` adds for them.
#[must_use]
pub fn files_in(directory: &Path) -> Vec<PathBuf> {
    let is_alias = |path: &Path| fs::read_link(path).is_ok_and(|target| target.components().count() == 1);
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| !is_alias(path)).collect();
    paths.sort();
    paths
}

/// A number that changes when one of these files is added, changed or removed.
pub fn stamp<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in files {
        let state = fs::metadata(path).ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
        (path, state).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn certificate() -> String {
        let key = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(vec!["ca.test".to_owned()]).expect("parameters");
        params.self_signed(&key).expect("a certificate").pem()
    }

    #[test]
    fn the_generated_part_of_a_bundle_counts_only_if_it_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca-certificates.crt");
        let generated = certificate();
        let appended = certificate();
        fs::write(&path, bundle::compose(&generated, appended.as_bytes())).unwrap();
        let trusted = |named| {
            let (_, own) = Sources::new(named, vec![dir.path().to_owned()]).load();
            [&generated, &appended].map(|pem| own.iter().any(|certificate| to_pem(certificate) == *pem))
        };
        assert_eq!([trusted(None), trusted(Some(path))], [[false, true], [true, true]]);
    }

    #[test]
    fn every_file_of_the_directory_counts_beside_the_public_roots() {
        let dir = tempfile::tempdir().unwrap();
        let sources = |bundle| Sources::new(bundle, vec![dir.path().to_owned()]);
        let before = sources(None).load().0.len();
        let empty = stamp(&sources(None).files);
        assert!(before >= webpki_roots::TLS_SERVER_ROOTS.len());
        let first = certificate();
        fs::write(dir.path().join("corp.pem"), &first).unwrap();
        fs::write(dir.path().join("ca-certificates.crt"), first + &certificate()).unwrap();
        fs::write(dir.path().join("no-extension"), certificate()).unwrap();
        fs::write(dir.path().join("noise.pem"), "no certificate").unwrap();
        fs::create_dir(dir.path().join("java")).unwrap();
        assert_eq!(sources(None).load().0.len(), before + 3);
        assert_ne!(stamp(&sources(None).files), empty);
        let (roots, own) = sources(Some(dir.path().join("corp.pem"))).load();
        assert_eq!(roots.len(), 3);
        assert!(!own.iter().any(is_public));
    }
}

//! Manages the workstation's Kubernetes files for a cluster, which are in `kubernetes/` in the cluster's directory.
//!
//! ```text
//! record.json    the settings, the local port, and the paths of the kubeconfig files that have the cluster's context
//! secrets.json   the CAs, the service accounts' key and the encryption key
//! ca.pem         a copy of the CA's certificate, for clients
//! admin.pem      the administrator's certificate and key, in one file so that they are replaced together
//! ```

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use kube_client::{Client, Tls};
use kube_core::{Installation, Secrets, Settings};
use kube_pki::Subject;
use machine_core::driver::DriverError;
use net_transport::tls::Trust;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use time::OffsetDateTime;

use crate::{Result, could_not};

const RECORD: &str = "record.json";
const SECRETS: &str = "secrets.json";
const CA: &str = "ca.pem";
const ADMIN: &str = "admin.pem";
const ADMIN_USER: &str = "rmachine-admin";

/// The directory with the files of one cluster's Kubernetes. The files need not exist.
#[derive(Clone, Debug)]
pub struct Directory {
    path: PathBuf,
}

/// What `record.json` holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Record {
    /// The settings that were last requested.
    pub settings: Settings,
    /// Whether a manager has accepted the settings. Until then, every setting may still be changed.
    pub installed: bool,
    /// The port on 127.0.0.1 that leads to the API servers, or 0 before one is chosen.
    pub port: u16,
    /// The files that the cluster's context was written to.
    pub kubeconfigs: BTreeSet<PathBuf>,
}

/// Generates new keys for a rotation. `label` is put into the CAs' subjects, which must differ from the subjects of all
/// earlier CAs.
pub fn next_secrets(label: &str) -> Result<Secrets> {
    kube_pki::create_secrets(label)
        .map_err(|error| DriverError::failed("could not create Kubernetes' new keys").source(error))
}

impl Directory {
    /// Returns the Kubernetes directory inside a cluster's directory.
    #[must_use]
    pub fn of(cluster: &Path) -> Self {
        Self { path: cluster.join("kubernetes") }
    }

    /// Returns the directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the cluster has Kubernetes, or is about to get it.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.path.join(RECORD).exists()
    }

    /// Reads the record, or returns `None` for a cluster without Kubernetes.
    pub fn record(&self) -> Result<Option<Record>> {
        let path = self.path.join(RECORD);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(could_not("read", &path))?,
        };
        let record: Value = serde_json::from_slice(&bytes).map_err(could_not("read", &path))?;
        if record["settings"]["format"].as_u64() > Some(kube_core::FORMAT.into()) {
            return Err(DriverError::failed(format!("{} was written by a newer rmachine", path.display()))
                .hint("use that version, or a newer one"));
        }
        serde_json::from_value(record).map(Some).map_err(could_not("read", &path))
    }

    /// Changes the record. The caller holds the cluster's lock.
    pub fn update(&self, change: &dyn Fn(&mut Record)) -> Result<()> {
        let gone = || DriverError::failed(format!("{} was removed meanwhile", self.path.display()));
        let mut record = self.record()?.ok_or_else(gone)?;
        change(&mut record);
        self.save(&record)
    }

    /// Creates the files, with new secrets unless some are given. The caller holds the cluster's lock.
    pub fn create(&self, settings: &Settings, secrets: Option<&Secrets>) -> Result<()> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        made.map_err(could_not("create", &self.path))?;
        let secrets = match secrets {
            Some(secrets) => secrets.clone(),
            None => kube_pki::create_secrets(&settings.cluster)
                .map_err(could_not("create keys in", &self.path))?,
        };
        self.set_secrets(&secrets)?;
        self.save(&Record {
            settings: settings.clone(),
            installed: false,
            port: 0,
            kubeconfigs: BTreeSet::new(),
        })
    }

    /// Replaces the secrets, and the certificates that are derived from them.
    pub fn set_secrets(&self, secrets: &Secrets) -> Result<()> {
        self.write(SECRETS, &serde_json::to_vec_pretty(secrets).expect("secrets are plain JSON"))?;
        self.issue_admin(secrets, OffsetDateTime::now_utc())?;
        self.write(CA, secrets.ca.as_bytes())
    }

    /// Removes the files, and the cluster's context from every kubeconfig. Returns what failed.
    #[must_use]
    pub fn remove(&self) -> Vec<DriverError> {
        let mut errors = Vec::new();
        if let Ok(Some(record)) = self.record() {
            let remove =
                |file: &PathBuf| crate::kubeconfig::remove(file, &record.settings.cluster, &self.path).err();
            errors.extend(record.kubeconfigs.iter().filter_map(remove));
        }
        let removed =
            fs::remove_dir_all(&self.path).err().filter(|error| error.kind() != ErrorKind::NotFound);
        errors.extend(removed.map(could_not("remove", &self.path)));
        errors
    }

    /// Combines these settings with the cluster's secrets.
    pub fn installation(&self, settings: &Settings) -> Result<Installation> {
        Ok(Installation { settings: settings.clone(), secrets: self.secrets()? })
    }

    /// Returns the certificate of the CA, in PEM.
    pub fn ca(&self) -> Result<String> {
        self.read(CA)
    }

    /// Returns the administrator's certificate and key in PEM, renewed if they are old.
    pub fn admin(&self, now: OffsetDateTime) -> Result<(String, String)> {
        let subject = Subject::client(ADMIN_USER, Some("system:masters"));
        let is_current = |pem: &String| kube_pki::is_current(pem, &subject, kube_pki::ADMIN_LIFE, now);
        let pem = match self.read(ADMIN).ok().filter(is_current) {
            Some(pem) => pem,
            None => self.issue_admin(&self.secrets()?, now)?,
        };
        let (cert, key) = pem.split_at(pem.rfind("-----BEGIN").unwrap_or(0));
        Ok((cert.to_owned(), key.to_owned()))
    }

    /// Returns the administrator's certificate and key as the `ExecCredential` JSON that kubectl expects from a
    /// credential plugin.
    pub fn exec_credential(&self) -> Result<String> {
        let (cert, key) = self.admin(OffsetDateTime::now_utc())?;
        Ok(crate::kubeconfig::exec_credential(&cert, &key))
    }

    /// Creates an administrator's client for the API server at this address. The server's certificate is verified for
    /// the name `localhost`, so it need not include the address.
    pub fn client(&self, address: SocketAddr) -> Result<Client> {
        self.admin(OffsetDateTime::now_utc())?;
        let ca = self.path.join(CA);
        let admin = self.path.join(ADMIN);
        let tls = Tls::reloading(Trust::Ca(&ca), Some((&admin, &admin)));
        let mut tls = tls.map_err(could_not("use the keys in", &self.path))?;
        tls.server_name = Some("localhost".into());
        Ok(Client::new(&format!("https://{address}"), Some(tls), None))
    }

    fn secrets(&self) -> Result<Secrets> {
        serde_json::from_str(&self.read(SECRETS)?).map_err(could_not("read", &self.path.join(SECRETS)))
    }

    fn issue_admin(&self, secrets: &Secrets, now: OffsetDateTime) -> Result<String> {
        let pair = kube_pki::admin(secrets, ADMIN_USER, now);
        let pair = pair.map_err(could_not("issue a certificate with", &self.path.join(SECRETS)))?;
        let pem = pair.cert + &pair.key;
        self.write(ADMIN, pem.as_bytes())?;
        Ok(pem)
    }

    fn save(&self, record: &Record) -> Result<()> {
        self.write(
            RECORD,
            &serde_json::to_vec_pretty(record).map_err(could_not("write", &self.path.join(RECORD)))?,
        )
    }

    fn read(&self, name: &str) -> Result<String> {
        let path = self.path.join(name);
        fs::read_to_string(&path).map_err(could_not("read", &path))
    }

    fn write(&self, name: &str, contents: &[u8]) -> Result<()> {
        machine_store::write_atomic(&self.path.join(name), contents, 0o600)
            .map_err(could_not("update", &self.path))
    }
}

#[cfg(test)]
mod tests {
    use kube_core::Version;

    use time::Duration;

    use super::*;

    #[test]
    fn the_administrators_certificate_is_kept_until_it_is_old() {
        let cluster = tempfile::tempdir().unwrap();
        let directory = Directory::of(cluster.path());
        assert!(directory.record().unwrap().is_none());
        directory.create(&Settings::new("k", Version::DEFAULT), None).unwrap();
        let now = OffsetDateTime::now_utc();
        let (cert, key) = directory.admin(now).unwrap();
        assert!(cert.starts_with("-----BEGIN CERTIFICATE") && key.starts_with("-----BEGIN PRIVATE KEY"));
        assert_eq!(directory.admin(now + Duration::days(200)).unwrap().0, cert);
        let later = now + Duration::days(400);
        assert!(kube_pki::expiry(&directory.admin(later).unwrap().0).unwrap() > later);
        directory.client("127.0.0.1:1".parse().unwrap()).expect("the files make a TLS configuration");
        directory.update(&|record| record.settings.format = kube_core::FORMAT + 1).unwrap();
        assert!(directory.record().unwrap_err().message.contains("newer rmachine"));
        assert!(directory.remove().is_empty() && !directory.exists());
    }
}

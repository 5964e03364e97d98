//! The current and former CAs of a cluster. The secrets in a backup are sealed under the CA that was current when the
//! backup was taken, so no CA's key is ever deleted.

use std::io::ErrorKind;
use std::path::Path;

use fleet_join::Authority;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_pki::Pair;
use machine_types::MachineName;
use swarm_node::data_keys::DataKeys;
use swarm_node::record::Record;

use crate::backups::data_key::DataKey;
use crate::{authority, keys};

/// The subdirectory of a cluster's directory for former CAs. It has one file for each former CA, with its certificate
/// and its key.
pub(crate) const FORMER: &str = "former-cas";
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";

/// The current CA of a cluster, and its former CAs.
pub(crate) struct Keyring {
    pub(crate) present: Authority,
    former: Vec<Authority>,
    data_key: Option<DataKey>,
}

/// The swarm's record for a restored store.
pub(crate) struct Chosen {
    /// The record. Without one, the managers write a new record.
    pub(crate) record: Option<Record>,
    /// Whether the present managers can read the backup's secrets with it.
    pub(crate) opens_secrets: bool,
}

impl Keyring {
    /// Returns the CAs that this workstation has, or can get from a manager.
    pub(crate) fn of(context: &Context, cluster: &MachineName) -> Result<Self, Failure> {
        let directory = context.store.cluster(cluster);
        if keys::is_login(&directory) {
            return Self::with(authority::borrow(context, cluster)?, &directory);
        }
        Self::load(&directory)
    }

    fn load(directory: &Path) -> Result<Self, Failure> {
        Self::with(parse(&present_pem(directory)?, directory)?, directory)
    }

    /// Reads the former CAs in a cluster's directory. A damaged file causes only a warning, because few backups need a
    /// former CA.
    fn with(present: Authority, directory: &Path) -> Result<Self, Failure> {
        let path = directory.join(FORMER);
        let unreadable =
            |error: std::io::Error| Failure::because(format!("could not read {}", path.display()), &error);
        let entries = match std::fs::read_dir(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(Self { present, former: Vec::new(), data_key: None });
            }
            entries => entries.map_err(unreadable)?,
        };
        let mut former = Vec::new();
        for entry in entries {
            let file = entry.map_err(unreadable)?.path();
            match read(&file).and_then(|pem| parse(&pem, &file)) {
                Ok(authority) => former.push(authority),
                Err(failure) => eprintln!("warning: {}", failure.message),
            }
        }
        Ok(Self { present, former, data_key: None })
    }

    /// Adds the CA or the data key that comes with a backup. The added key is used only to decrypt that backup, and is
    /// not stored.
    pub(crate) fn with_ca_of(mut self, backup: &crate::backups::source::Fetched) -> Result<Self, Failure> {
        if let Some(pem) = &backup.authority {
            self.former.push(parse(pem, Path::new(&backup.origin))?);
        }
        self.data_key.clone_from(&backup.data_key);
        Ok(self)
    }

    /// Chooses the swarm's record for a restored store. The result trusts the CAs that the cluster trusts now, and no
    /// former one, even if the backup was taken during a rotation.
    ///
    /// `links` are those of both stores. The present data key stays if they lead from it to the backup's.
    pub(crate) fn choose(&self, backup: Option<Record>, present: Option<Record>, links: &[String]) -> Chosen {
        let known = present.as_ref().and_then(|record| self.data_keys(record, links));
        let present = known.as_ref().and(present);
        let readable = |record| Chosen { record, opens_secrets: true };
        let Some(mut backup) = backup else { return readable(present) };
        let mut authorities = self.former.iter().chain([&self.present]);
        let key = authorities.find_map(|ca| backup.data_key(ca).ok());
        let Some(key) = key.or_else(|| self.data_key.as_ref()?.of(&backup)) else {
            // The swarm knows its own former keys, even if another workstation has replaced them.
            let opens_secrets =
                present.as_ref().is_some_and(|it| !it.swarm.id.is_empty() && it.swarm.id == backup.swarm.id);
            return Chosen { record: present, opens_secrets };
        };
        let position = known.and_then(|keys| keys.all().iter().position(|it| *it == key));
        let is_replaced = position.is_some_and(|position| position > 0);
        let trusted = present.as_ref().map_or_else(|| vec![self.present.pair().cert.clone()], Record::roots);
        if trusted.len() == 1 && backup.roots() == trusted && !is_replaced {
            return readable(Some(backup));
        }
        if position.is_some() {
            return readable(present);
        }
        backup.seal_under(&self.present, &key);
        readable(Some(backup))
    }

    /// Returns the data keys of a record, if the present CA opens it.
    pub(crate) fn data_keys(&self, record: &Record, links: &[String]) -> Option<DataKeys> {
        Some(DataKeys::new(&record.data_key(&self.present).ok()?, links))
    }
}

/// Archives the current CA in a cluster's directory as a former CA. Call this before replacing the CA, while holding
/// the lock on the cluster's keys.
pub(crate) fn retire(directory: &Path) -> Result<(), Failure> {
    let key = directory.join("ca-key.pem");
    if !machine_store::is_there(&key)? {
        return Ok(());
    }
    keep(directory, &Pair { cert: read(&directory.join("ca.pem"))?, key: read(&key)? })
}

/// Adds a CA to the former CAs in a cluster's directory.
pub(crate) fn keep(directory: &Path, ca: &Pair) -> Result<(), Failure> {
    let former = directory.join(FORMER);
    std::fs::create_dir_all(&former)
        .map_err(|error| Failure::because(format!("could not create {}", former.display()), &error))?;
    let name = swarm_node::fingerprint(&ca.cert);
    let file = former.join(name).with_extension("pem");
    // Never overwrite the file. After an interrupted replacement of the CA, `ca` may pair the old certificate with the
    // new key.
    if machine_store::is_there(&file)? {
        return Ok(());
    }
    Ok(machine_store::write_atomic(&file, format!("{}\n{}", ca.cert.trim_end(), ca.key).as_bytes(), 0o600)?)
}

/// Removes a cluster's directory, but keeps its former CAs. Without them, a new cluster of the same name could not
/// restore older backups.
pub(crate) fn remove_all_but_former(directory: &Path) -> Result<(), Failure> {
    let former = directory.join(FORMER);
    let remove = || {
        if !former.exists() {
            return std::fs::remove_dir_all(directory);
        }
        eprintln!("note: {} is kept, since it opens the secrets in older backups", former.display());
        std::fs::read_dir(directory)?.try_for_each(|entry| match entry?.path() {
            path if path == former => Ok(()),
            path if path.is_dir() => std::fs::remove_dir_all(path),
            path => std::fs::remove_file(path),
        })
    };
    remove().map_err(|error| Failure::because(format!("could not remove {}", directory.display()), &error))
}

fn present_pem(directory: &Path) -> Result<String, Failure> {
    let certificate = read(&directory.join("ca.pem"))?;
    let key = read(&directory.join("ca-key.pem"))?;
    Ok(format!("{}\n{key}", certificate.trim_end()))
}

pub(crate) fn parse(pem: &str, source: &Path) -> Result<Authority, Failure> {
    let key = pem.rsplit(CERTIFICATE_END).next().unwrap_or_default();
    Authority::load(pem, key.trim_start())
        .map_err(|error| Failure::because(format!("the CA in {} is unusable", source.display()), &error))
}

fn read(file: &Path) -> Result<String, Failure> {
    Ok(String::from_utf8_lossy(&machine_store::read(file)?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority(name: &str) -> Authority {
        Authority::create(name, time::OffsetDateTime::now_utc()).unwrap()
    }

    fn record(authority: &Authority) -> Record {
        Record::new(Default::default(), authority, false)
    }

    #[test]
    fn a_backup_opens_after_its_ca_was_replaced_even_with_an_interruption() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        let old = authority("old");
        let new = authority("new");
        write("ca.pem", &old.pair().cert);
        write("ca-key.pem", &old.pair().key);
        retire(directory.path()).unwrap();
        write("ca-key.pem", &new.pair().key);
        retire(directory.path()).unwrap();
        write("ca.pem", &new.pair().cert);
        let keyring = Keyring::load(directory.path()).unwrap();

        let backup = record(&old);
        for present in [None, Some(record(&new))] {
            let resealed = keyring.choose(Some(backup.clone()), present, &[]).record.unwrap();
            assert!(resealed.data_key(&new).unwrap() == backup.data_key(&old).unwrap());
            assert_eq!(resealed.roots(), [new.pair().cert.clone()]);
        }
        let chosen = keyring.choose(Some(record(&authority("other"))), None, &[]);
        assert!(!chosen.opens_secrets && chosen.record.is_none());
    }

    #[test]
    fn a_restore_neither_begins_a_rotation_again_nor_undoes_one() {
        let old = authority("old");
        let keyring = Keyring { present: authority("new"), former: Vec::new(), data_key: None };
        let new = &keyring.present;
        let mut rotating = record(&old);
        rotating.begin_rotation(&old, new).unwrap();
        let mut rotated = rotating.clone();
        rotated.replace_root(&old, new).unwrap();
        for present in [None, Some(rotated.clone())] {
            let chosen = keyring.choose(Some(rotating.clone()), present, &[]).record.unwrap();
            assert_eq!(chosen.roots(), rotated.roots());
            assert!(chosen.data_key(new).unwrap() == rotating.data_key(&old).unwrap());
        }
        let mut rotating_again = rotated.clone();
        rotating_again.begin_rotation(new, &authority("newer")).unwrap();
        let chosen = keyring.choose(Some(rotated), Some(rotating_again.clone()), &[]).record.unwrap();
        assert_eq!(chosen.roots(), rotating_again.roots());
    }

    #[test]
    fn a_restore_takes_the_newer_of_two_data_keys() {
        let keyring = Keyring { present: authority("new"), former: vec![authority("old")], data_key: None };
        let new = &keyring.present;
        let old = &keyring.former[0];
        let mut first = record(old);
        first.swarm.id = "swarm".into();
        let mut second = first.clone();
        second.replace_root(old, new).unwrap();
        let mut third = second.clone();
        let links = [third.replace_data_key(new).unwrap()];
        for (backup, present) in [(&first, &third), (&second, &third), (&third, &second)] {
            let chosen = keyring.choose(Some(backup.clone()), Some(present.clone()), &links).record.unwrap();
            let keys = keyring.data_keys(&chosen, &links).unwrap();
            assert!(keys.all() == [third.data_key(new).unwrap(), first.data_key(old).unwrap()]);
        }
    }
}

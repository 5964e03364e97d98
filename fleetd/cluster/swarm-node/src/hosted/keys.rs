//! A hosted machine's credentials, in the PEM files that kvd, fleetd and `etcdctl` read.
//!
//! The files must match each other, so a change is written to a journal first and replayed after a crash. With
//! autolock the files that hold keys are links into `/run`, and the disk has only a sealed copy.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use fleet_join::{CertificateRole, Identity, Joined, canonical_pem, write_durably};

use crate::Key;
use crate::state::{Credentials, erase, remove, write};

const PRIVATE: [&str; 3] = ["ca-key.pem", "identity.pem", "key.pem"];
const JOURNAL: &str = "pending.json";
const SEALED: &str = "locked";
/// The name of the file that exists during a rotation of the root CA. When this file is absent, any additional roots in
/// `ca.pem` are assumed to have been added by the administrator.
const ROTATING: &str = "rotating";
const PURPOSE: &str = "the machine's credentials";
/// The group of the administrators on our image, which is the primary group of the user `core`.
const ADMINISTRATORS: u32 = 500;

/// The two directories that hold the credentials, one on disk and one in memory.
pub struct Keys {
    disk: PathBuf,
    memory: PathBuf,
}

impl Default for Keys {
    fn default() -> Self {
        Self { disk: "/var/lib/fleet/tls".into(), memory: "/run/fleet/tls".into() }
    }
}

impl Keys {
    /// The path of a file, such as `ca.pem`.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.disk.join(name)
    }

    /// The certificate and its key.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity::at(&self.disk)
    }

    /// Reads the files.
    pub fn load(&self) -> Result<Credentials> {
        let read = |name| {
            let path = self.path(name);
            fs::read_to_string(&path).with_context(|| format!("could not read {}", path.display()))
        };
        let Some(CertificateRole::Machine { role, .. }) = CertificateRole::of(&self.identity().load()?.0[0])
        else {
            bail!("the certificate in {} is not a machine's", self.disk.display());
        };
        let bundle = read("ca.pem")?;
        Ok(Credentials {
            role,
            roots: crate::certificates_in(&bundle),
            issuer: canonical_pem(&bundle)?,
            certificate: read("cert.pem")?,
            key: read("key.pem")?,
            issuer_key: self.path("ca-key.pem").exists().then(|| read("ca-key.pem")).transpose()?,
        })
    }

    /// Stores credentials, sealed if there is an unlock key. Returns whether anything changed.
    pub fn save(&self, credentials: &Credentials, unlock_key: Option<&Key>) -> Result<bool> {
        let credentials =
            Credentials { roots: crate::certificates_in(&credentials.bundle()), ..credentials.clone() };
        if self.is_saved(&credentials, unlock_key) {
            return Ok(false);
        }
        let text = serde_json::to_string(&credentials)?;
        if let Some(key) = unlock_key {
            write(&self.path(SEALED), &key.seal_text(PURPOSE, &text))?;
            // Unlike the key directory, its parent must not be private, because the parent also holds units.
            self.memory.parent().map(fs::create_dir_all).transpose()?;
        }
        write(&unlock_key.map_or(&self.disk, |_| &self.memory).join(JOURNAL), &text)?;
        self.replay().map(|()| true)
    }

    /// Stores credentials for a caller that does not have the unlock key. With autolock, the new private key stays in
    /// memory until the next [`Keys::save`] seals it.
    pub(crate) fn save_without_unlock_key(&self, credentials: &Credentials) -> Result<()> {
        let directory = if self.is_sealed() { &self.memory } else { &self.disk };
        write(&directory.join(JOURNAL), &serde_json::to_string(credentials)?)?;
        self.replay()
    }

    fn is_saved(&self, credentials: &Credentials, unlock_key: Option<&Key>) -> bool {
        let lock_matches = match unlock_key {
            Some(key) => {
                self.unseal(key).as_ref() == Some(credentials)
                    && PRIVATE.iter().all(|it| self.path(it).is_symlink())
            }
            None => !self.is_sealed(),
        };
        lock_matches && self.load().is_ok_and(|stored| stored == *credentials)
    }

    /// Finishes a change that was interrupted, if there is one.
    pub fn replay(&self) -> Result<()> {
        for directory in [&self.memory, &self.disk] {
            let journal = directory.join(JOURNAL);
            let Ok(bytes) = fs::read(&journal) else { continue };
            let failed = || format!("could not apply {}", journal.display());
            let credentials = serde_json::from_slice(&bytes).with_context(failed)?;
            let write = if *directory == self.disk { Self::write_plain } else { Self::write_linked };
            write(self, &files(credentials)).with_context(failed)?;
            erase(&journal)?;
        }
        Ok(())
    }

    fn write_plain(&self, files: &Joined) -> Result<()> {
        if files.authority_key.is_none() {
            erase(&self.path("ca-key.pem"))?;
        }
        self.identity().save(files)?;
        remove(&self.path(SEALED)).and(remove(&self.memory))
    }

    fn write_linked(&self, files: &Joined) -> Result<()> {
        // The administrators' group keeps its access.
        let access = self.disk.metadata()?;
        chown(&self.memory, None, Some(access.gid()))?;
        fs::set_permissions(&self.memory, access.permissions())?;
        Identity::at(&self.memory).save(files)?;
        for name in PRIVATE {
            let link = self.path(name).with_extension("new");
            remove(&link)?;
            symlink(self.memory.join(name), &link)?;
            if name == "ca-key.pem" && !self.path(name).is_symlink() {
                // Autolock would protect nothing if the key stayed readable in the disk's free blocks.
                erase(&self.path(name))?;
            }
            fs::rename(link, self.path(name))?;
        }
        write_durably(&self.path("ca.pem"), files.authority.as_bytes(), 0o644)?;
        Ok(write_durably(&self.path("cert.pem"), files.certificate.as_bytes(), 0o644)?)
    }

    /// Whether [`Keys::save`] needs the unlock key.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.path(SEALED).exists()
    }

    /// Whether the keys exist only in sealed form, as after a boot with autolock.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.is_sealed() && !PRIVATE.iter().all(|name| self.path(name).exists())
    }

    /// Opens the sealed copy; `None` with the wrong key.
    #[must_use]
    pub fn unseal(&self, key: &Key) -> Option<Credentials> {
        serde_json::from_str(&key.open_text(PURPOSE, &fs::read_to_string(self.path(SEALED)).ok()?).ok()?).ok()
    }

    /// Whether this machine has yet to finish a root rotation.
    #[must_use]
    pub fn is_rotating(&self) -> bool {
        self.path(ROTATING).exists()
    }

    /// Records whether a rotation of the root CA is in progress on this machine, by creating or removing a marker file.
    pub fn set_rotating(&self, rotating: bool) -> Result<()> {
        match (self.is_rotating(), rotating) {
            (false, true) => write(&self.path(ROTATING), ""),
            (true, false) => remove(&self.path(ROTATING)),
            _ => Ok(()),
        }
    }

    /// Creates the directory. On our image, the administrators can then read the member's key, which `etcdctl` needs.
    pub(crate) fn create_directory(&self) -> Result<()> {
        let is_our_image = fs::read_to_string("/etc/os-release")
            .is_ok_and(|release| release.lines().any(|line| line == "ID=rmachine"));
        let create = || {
            fs::create_dir_all(&self.disk)?;
            if is_our_image {
                chown(&self.disk, None, Some(ADMINISTRATORS))?;
                fs::set_permissions(&self.disk, fs::Permissions::from_mode(0o2755))?;
            }
            std::io::Result::Ok(())
        };
        create().with_context(|| format!("could not create {}", self.disk.display()))
    }

    /// Deletes all files. The directory keeps the group that an administrator has given it.
    pub(crate) fn clear(&self) -> Result<()> {
        for entry in self.disk.read_dir().into_iter().flatten() {
            erase(&entry?.path())?;
        }
        remove(&self.memory)
    }

    /// Removes both directories, and overwrites the keys on the disk.
    pub fn erase(&self) -> Result<()> {
        erase(&self.disk).and(remove(&self.memory))
    }
}

fn files(credentials: Credentials) -> Joined {
    let authority = credentials.bundle();
    let Credentials { role, certificate, key, issuer_key, .. } = credentials;
    Joined { authority, certificate, key, role, authority_key: issuer_key }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_change_is_finished() {
        let root = tempfile::tempdir().unwrap();
        let keys = Keys { disk: root.path().join("disk"), memory: root.path().join("memory") };
        let [old, new] = [(); 2].map(|()| {
            let authority = crate::spec::authority(&Default::default()).unwrap();
            let joined = crate::certify(&authority, "m", &[], fleet_join::MEMBER_LIFE).unwrap();
            Credentials::new(joined, vec![authority.pair().cert.clone()])
        });
        for unlock_key in [None, Some(&Key::random())] {
            assert!(keys.save(&old, unlock_key).unwrap() && !keys.save(&old, unlock_key).unwrap());
            fs::create_dir(keys.path("cert.new")).unwrap();
            keys.save(&new, unlock_key).unwrap_err();
            fs::remove_dir(keys.path("cert.new")).unwrap();
            keys.replay().unwrap();
            assert!(keys.load().unwrap() == new);
        }
    }
}

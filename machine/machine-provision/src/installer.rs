//! Manages the ssh key with which this workstation logs in to installers. Boot media and PXE servers carry only the
//! public key, and installed machines do not accept this key.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use machine_core::driver::DriverError;
use machine_ssh::{KeyPair, LoginKey};
use machine_store::{Store, write_atomic};

const DIRECTORY: &str = "installer";
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the file of the private key, which exists once [`public_key`] has been called.
#[must_use]
pub fn private_key_path(store_root: &Path) -> PathBuf {
    store_root.join(DIRECTORY).join("id_ed25519")
}

/// Returns the `authorized_keys` line. The first call creates the key pair.
pub fn public_key(store_root: &Path) -> Result<String, DriverError> {
    let private = private_key_path(store_root);
    let failed =
        || DriverError::failed(format!("could not prepare the installer's key {}", private.display()));
    let store = Store::at(store_root).map_err(|error| failed().source(error))?;
    store.make_dir(&store_root.join(DIRECTORY)).map_err(|error| failed().source(error))?;
    let _lock = store.lock_certs(LOCK_TIMEOUT).map_err(|error| failed().source(error))?;
    if !private.try_exists().map_err(|error| failed().source(error))? {
        let pair = KeyPair::generate("rmachine-installer").map_err(|error| failed().source(error))?;
        write_atomic(&private.with_extension("pub"), format!("{}\n", pair.public).as_bytes(), 0o644)
            .and_then(|()| write_atomic(&private, pair.private.as_bytes(), 0o600))
            .map_err(|error| failed().source(error))?;
    }
    let text = fs::read_to_string(&private).map_err(|error| failed().source(error))?;
    match LoginKey::parse(&text) {
        Ok(LoginKey::Open(key)) => Ok(key.public_key().to_string()),
        _ => Err(failed()
            .source("it is damaged, or has a passphrase")
            .hint("remove it to get a new key, and write your installation media again")),
    }
}

/// Replaces the key pair, if there is one. Returns whether there was. Media that were written before accept only the
/// former key.
pub fn replace_key(store_root: &Path) -> Result<bool, DriverError> {
    let private = private_key_path(store_root);
    match fs::remove_file(&private) {
        Ok(()) => public_key(store_root).map(|_| true),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => {
            Err(DriverError::failed(format!("could not remove {}", private.display())).source(error))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_existing_key_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!replace_key(dir.path()).unwrap() && !private_key_path(dir.path()).exists());
        let former = public_key(dir.path()).unwrap();
        assert!(replace_key(dir.path()).unwrap());
        let stored = fs::read_to_string(private_key_path(dir.path()).with_extension("pub")).unwrap();
        assert_ne!(stored.trim(), former);
        assert_eq!(stored.trim(), public_key(dir.path()).unwrap());
    }

    #[test]
    fn simultaneous_callers_get_one_key() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("new");
        let keys = std::thread::scope(|scope| {
            [(); 4].map(|()| scope.spawn(|| public_key(&root).unwrap())).map(|thread| thread.join().unwrap())
        });
        let stored = fs::read_to_string(private_key_path(&root).with_extension("pub")).unwrap();
        assert_eq!(keys, [stored.trim(); 4]);
    }
}

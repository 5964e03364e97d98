//! The context that every command needs: the store, the paths of the keys, and the cancellation flag.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use machine_core::driver::Cancel;
use machine_store::{Lock, Store};
use machine_types::MachineName;

use crate::failure::Failure;
use crate::interrupt;

/// How long a command waits for another command that works on the same machine.
const LOCK_LIMIT: Duration = Duration::from_secs(10);

/// The state that every command needs: the store, the key files and the cancellation flag.
pub struct Context {
    pub store: Store,
    pub certs: Certs,
    cancel: OnceLock<Cancel>,
}

/// Files of the CA and the client.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Certs {
    pub ca: PathBuf,
    pub ca_key: PathBuf,
    pub client: PathBuf,
    pub client_key: PathBuf,
}

impl Context {
    /// Creates the context without writing anything. Without a `storage_path`, the environment chooses the store.
    pub fn new(storage_path: Option<PathBuf>) -> Result<Self, Failure> {
        let store = Store::at(&store_path(storage_path)?)?.on_wait(report_wait);
        let dir = store.certs();
        let certs = Certs {
            ca: dir.join("ca.pem"),
            ca_key: dir.join("ca-key.pem"),
            client: dir.join("cert.pem"),
            client_key: dir.join("key.pem"),
        };
        Ok(Self { store, certs, cancel: OnceLock::new() })
    }

    /// Returns a context for another thread, which shares this context's cancellation flag.
    pub fn for_thread(&self) -> Self {
        let cancel = OnceLock::from(self.cancel().clone());
        Self { store: self.store.clone(), certs: self.certs.clone(), cancel }
    }

    /// Returns a context for a task that is never cancelled and does not handle Ctrl-C.
    pub fn uninterrupted(&self) -> Self {
        Self {
            store: self.store.clone(),
            certs: self.certs.clone(),
            cancel: OnceLock::from(Cancel::default()),
        }
    }

    /// Returns the cancellation flag. After the first call, Ctrl-C sets the flag instead of ending the program.
    pub fn cancel(&self) -> &Cancel {
        self.cancel.get_or_init(interrupt::catch)
    }

    /// Runs work that a command does on the side, such as reopening a firewall. The work may catch Ctrl-C in order to
    /// clean up, but the command does not inherit that: unless the command catches Ctrl-C itself, it ends the program.
    pub fn aside<T>(&self, work: impl FnOnce(&Self) -> T) -> T {
        if self.cancel.get().is_some() {
            return work(self);
        }
        let own = Self { store: self.store.clone(), certs: self.certs.clone(), cancel: OnceLock::new() };
        let result = work(&own);
        if own.cancel.get().is_some() {
            interrupt::release();
        }
        result
    }

    /// Locks a machine against changes by other commands. Waits up to ten seconds for the lock.
    pub fn lock(&self, name: &MachineName) -> Result<Lock, Failure> {
        let cancel = self.cancel();
        Ok(self.store.lock_machine(name, LOCK_LIMIT, &|| cancel.is_cancelled())?)
    }

    /// Returns a path in the form that records use: relative to the store if it is inside the store.
    pub fn relative(&self, path: &Path) -> String {
        path.strip_prefix(self.store.root()).unwrap_or(path).display().to_string()
    }
}

fn report_wait(what: &str) {
    eprintln!("waiting for another rmachine that works on {what}");
}

fn store_path(given: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let from_env = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    given
        .or_else(|| from_env("RMACHINE_STORAGE_PATH"))
        .or_else(|| from_env("MACHINE_STORAGE_PATH"))
        .or_else(|| from_env("HOME").map(|home| home.join(default_directory(std::env::args_os().next()))))
        .ok_or_else(|| {
            Failure::new("there is no home directory to keep machines in")
                .hint("choose a directory with `--storage-path` or RMACHINE_STORAGE_PATH")
        })
}

/// Returns the default storage directory. If the program runs under the name `docker-machine`, this is
/// `.docker/machine`, because callers such as GitLab's runner look there.
fn default_directory(program: Option<OsString>) -> &'static str {
    if is_docker_machine(program) { ".docker/machine" } else { ".rmachine" }
}

/// Returns whether the program was called as `docker-machine`, through a link.
pub fn is_docker_machine(program: Option<OsString>) -> bool {
    program.map(PathBuf::from).unwrap_or_default().file_stem().is_some_and(|name| name == "docker-machine")
}

/// Reads an environment variable. An empty variable counts as unset, as for Docker.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_is_docker_machines_under_its_name() {
        for (program, directory) in [
            (Some("/usr/local/bin/docker-machine"), ".docker/machine"),
            (Some("rmachine"), ".rmachine"),
            (None, ".rmachine"),
        ] {
            assert_eq!(default_directory(program.map(OsString::from)), directory);
        }
    }
}

//! Watches the configured TLS files. It waits for a join to create them and notices when they are replaced, so that the
//! daemon needs no restart.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::config::Config;
use crate::file_watch::FileWatch;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A file's modification time and size, or `None` if it is missing.
type Stamp = Option<(SystemTime, u64)>;

/// A change of the TLS files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The certificate or the key has changed.
    Renewed,
    /// The CA has changed, so this machine is now in another cluster.
    Authority,
}

/// The TLS files, and their state when they were last loaded.
#[derive(Debug)]
pub(crate) struct Credentials {
    /// The CA files at index 0, and the certificate and key files at index 1.
    files: [Vec<PathBuf>; 2],
    acted: [Vec<Stamp>; 2],
    authorities: Vec<String>,
    watch: FileWatch,
}

impl Credentials {
    pub(crate) fn of(config: &Config) -> Self {
        let named = |at: usize| [&config.tls[at], &config.etcd_tls[at]].into_iter().flatten().cloned();
        let files = [named(0).collect(), named(1).chain(named(2)).collect()];
        let mut credentials = Self {
            files,
            acted: [Vec::new(), Vec::new()],
            authorities: Vec::new(),
            watch: FileWatch::default(),
        };
        credentials.take_note();
        credentials
    }

    /// Waits until all files exist.
    pub(crate) async fn complete(&mut self) {
        let mut logged = false;
        while let Some(missing) = self.files.iter().flatten().find(|file| !file.exists()) {
            if !logged {
                tracing::warn!(
                    file = %missing.display(),
                    "not a member yet; waiting for the certificates that `fleetctl join` brings"
                );
                logged = true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.take_note();
    }

    /// Waits until the files have been replaced and are no longer being written. A deleted file is not a change: its
    /// last content stays in use. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Change {
        loop {
            self.watch.renew(self.files.iter().flatten());
            let before = self.stamps();
            let is_whole = before.iter().flatten().all(Option::is_some);
            if !is_whole || before == self.acted {
                self.watch.wait().await;
                continue;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.stamps() == before {
                let is_same_cluster =
                    self.authorities().iter().zip(&self.authorities).all(|(a, b)| share_a_root(a, b));
                let change = if is_same_cluster { Change::Renewed } else { Change::Authority };
                self.take_note();
                return change;
            }
        }
    }

    fn take_note(&mut self) {
        self.acted = self.stamps();
        self.authorities = self.authorities();
    }

    fn stamps(&self) -> [Vec<Stamp>; 2] {
        let stamp = |file: &PathBuf| {
            let metadata = std::fs::metadata(file).ok()?;
            Some((metadata.modified().ok()?, metadata.len()))
        };
        [0, 1].map(|at| self.files[at].iter().map(stamp).collect())
    }

    fn authorities(&self) -> Vec<String> {
        self.files[0].iter().map(|file| std::fs::read_to_string(file).unwrap_or_default()).collect()
    }
}

/// Returns whether two CA bundles have a root in common, as they do at each step of a root rotation.
fn share_a_root(one: &str, other: &str) -> bool {
    let roots = swarm_node::certificates_in(one);
    one == other || swarm_node::certificates_in(other).iter().any(|root| roots.contains(root))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_are_waited_for_and_their_change_is_reported() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = |name: &str| dir.path().join(name);
        let tls = ["ca.pem", "cert.pem", "key.pem"].map(|name| Some(file(name)));
        let mut credentials = Credentials::of(&Config { tls, ..Config::default() });
        std::fs::write(file("ca.pem"), "1").expect("writes");
        std::fs::write(file("cert.pem"), "1").expect("writes");
        let waits = tokio::time::timeout(POLL_INTERVAL * 2, credentials.complete()).await;
        assert!(waits.is_err(), "the key is not there yet");
        std::fs::write(file("key.pem"), "1").expect("writes");
        credentials.complete().await;
        std::fs::write(file("cert.pem"), "another").expect("writes");
        assert_eq!(credentials.changed().await, Change::Renewed);
        std::fs::remove_file(file("key.pem")).expect("removes");
        let silent = tokio::time::timeout(POLL_INTERVAL * 4, credentials.changed()).await;
        assert!(silent.is_err(), "what vanished is no news");
        std::fs::write(file("ca.pem"), "another").expect("writes");
        std::fs::write(file("key.pem"), "another").expect("writes");
        assert_eq!(credentials.changed().await, Change::Authority);
    }
}

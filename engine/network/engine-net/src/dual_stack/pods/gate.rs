//! Keeps a pod off the bridge until kubed has applied the pod's NetworkPolicies.
//!
//! The engine writes a [`Claim`] for each pod address into the exec root, where a restarted kubed finds all claims. The
//! engine also sends each new claim to kubed's socket as a line of JSON. kubed replies with [`OPEN`], or with the
//! reason why the pod must wait.

use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{HostPort, Pod, PodError, SETTINGS_FILE, Settings, store};

/// The reply that allows a pod to be connected.
pub const OPEN: &str = "open";
/// How long to wait for kubed. This is long enough for kubed to restart. If the wait times out, kubelet retries.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const LONGEST_REPLY: u64 = 4096;

/// The pod that holds an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Claim {
    pub address: Ipv4Addr,
    pub namespace: String,
    pub uid: String,
    pub ports: Vec<HostPort>,
}

/// The files that the engine and kubed share. All calls block.
#[derive(Debug, Clone)]
pub struct Gate {
    directory: PathBuf,
}

impl Gate {
    #[must_use]
    pub fn new(exec_root: &Path) -> Self {
        Self { directory: exec_root.join("pod-gate") }
    }

    /// Where kubed listens.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.directory.with_extension("sock")
    }

    /// Returns the claims of all connected and waiting pods. Pods that an older engine connected have no claim.
    pub fn claims(&self) -> Result<Vec<Claim>, PodError> {
        let paths = store::list(&self.directory)?;
        let complete = paths.iter().filter(|path| path.extension().is_some_and(|it| it == "json"));
        complete.filter_map(|path| store::read(path).transpose()).collect()
    }

    /// Blocks until the pod may be connected.
    pub(super) fn pass(&self, pod: &Pod<'_>, address: Ipv4Addr) -> Result<(), PodError> {
        // Read the settings from the file, because the engine's copy remains after Kubernetes is removed.
        let settings = store::read::<Settings>(&self.directory.with_file_name(SETTINGS_FILE))?;
        if !settings.is_some_and(|settings| settings.gated) {
            return Ok(());
        }
        let claim =
            Claim { address, namespace: pod.namespace.into(), uid: pod.uid.into(), ports: pod.ports.into() };
        store::write(&self.path(address), &claim)?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let reason = match self.request(&claim) {
                Ok(reply) if reply == OPEN => return Ok(()),
                Ok(reply) => reply,
                Err(error) => format!("kubed does not answer ({error}); see `kubed status` on the node"),
            };
            if Instant::now() > deadline {
                return Err(PodError::Gate(reason));
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    pub(super) fn release(&self, address: Ipv4Addr) -> Result<(), PodError> {
        store::remove(&self.path(address))
    }

    fn request(&self, claim: &Claim) -> io::Result<String> {
        let mut stream = UnixStream::connect(self.socket())?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        stream.write_all((serde_json::to_string(claim)? + "\n").as_bytes())?;
        let mut reply = String::new();
        match stream.take(LONGEST_REPLY).read_to_string(&mut reply)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(reply),
        }
    }

    fn path(&self, address: Ipv4Addr) -> PathBuf {
        self.directory.join(format!("{address}.json"))
    }
}

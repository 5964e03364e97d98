//! The one trait behind every kind of machine, and the types of its calls.
//!
//! Calls block: a driver waits for processes and sockets, and `rmachine` runs one thread per
//! machine. Every call gets a [`Session`] with a cancellation flag and returns soon after that is set.

mod error;

use std::ffi::OsString;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hostos_api::{Arch, Stage};
use machine_types::{MachineName, State};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::error::{DriverError, ErrorKind};
use crate::directory::Directory;
use crate::firewall::Rules;
use crate::resources::{Change, Resources};

/// Creates, runs and removes one machine.
///
/// Every method is idempotent: it may be called again after a failure or an interruption.
pub trait Driver: Send {
    /// Name of the driver, as after `-d`.
    fn name(&self) -> &'static str;

    /// What `config.json` keeps for this driver. It never holds a secret.
    fn data(&self) -> serde_json::Value;

    /// The machine's architecture, at the latest after [`Self::check`]. [`Self::data`] has it under the key `Arch`,
    /// unless it is amd64.
    fn arch(&self) -> Arch {
        Arch::deserialize(&self.data()["Arch"]).unwrap_or_default()
    }

    /// Why the machine's CPU was emulated at its last start, if it was.
    fn emulation_reason(&self) -> Option<String> {
        None
    }

    /// Whether a create can work at all. Nothing is made yet.
    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Creates what needs no config, so that the machine's address is known before its certificate is issued.
    /// [`Self::create`] does the same if this was not called.
    fn allocate(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Ok(())
    }

    /// Creates the machine's resources; a provider may power it on at once. `ignition` is its whole config.
    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError>;

    /// Turns it on. Already on is fine.
    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Waits until the machine says that it is ready, or that it never will be.
    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Shuts it down, and powers it off if that takes too long.
    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Turns it off as by pulling the plug.
    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Stops and starts it.
    fn restart(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.stop(session)?;
        self.start(session)
    }

    /// Fails if [`Self::remove`] is known to, as with the credentials of another account. Changes nothing.
    fn check_removal(&self, _session: &Session<'_>) -> Result<(), DriverError> {
        Ok(())
    }

    /// Removes everything outside the machine's directory that `create` and `start` made.
    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// What it is doing now. Answers within `limit`. If the provider reports other addresses than the stored ones,
    /// [`Self::address`] and [`Self::data`] have the new ones from then on.
    fn state(&self, place: &MachineDir, limit: Duration) -> Result<State, DriverError>;

    /// What is known of it now beyond its record, for `inspect`: an object to be merged in.
    fn live(&self, _place: &MachineDir) -> serde_json::Value {
        serde_json::Value::Null
    }

    /// Address or name that a user would put after `ssh`.
    fn address(&self) -> Option<String>;

    /// Its address in the provider's private network, if it has one.
    fn private_address(&self) -> Option<String> {
        None
    }

    /// Opens [`crate::ports::CLUSTER_PORTS`] to every address, if the driver manages a firewall. rmachine itself uses
    /// [`Self::set_cluster_peers`].
    fn open_cluster_ports(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Ok(())
    }

    /// Whether [`Self::set_cluster_peers`] has an effect.
    fn manages_firewall(&self) -> bool {
        false
    }

    /// Opens the ports of a cluster to these members and to this workstation, and closes them to all others. Without
    /// members they are closed to the workstation too.
    fn set_cluster_peers(&self, _session: &Session<'_>, _members: &[IpAddr]) -> Result<(), DriverError> {
        Ok(())
    }

    /// The cluster in whose private network, and behind whose firewall, the machine was created. All such machines of
    /// one driver share that firewall, so [`Self::set_cluster_peers`] is needed on only one of them.
    fn cluster_network(&self) -> Option<&MachineName> {
        None
    }

    /// What the firewall of [`Self::cluster_network`] admits.
    fn firewall_rules(&self, _session: &Session<'_>) -> Result<Rules, DriverError> {
        Err(DriverError::unsupported(self.name(), "firewall for a cluster"))
    }

    /// Adds and removes rules of that firewall, and keeps all others. The caller holds the lock of the cluster's
    /// firewalls.
    fn change_firewall(
        &self,
        _session: &Session<'_>,
        _add: &Rules,
        _remove: &Rules,
    ) -> Result<(), DriverError> {
        Err(DriverError::unsupported(self.name(), "firewall for a cluster"))
    }

    /// URL of its engine, whether it runs or not.
    fn engine_url(&self) -> Option<String>;

    /// Where its ssh server is.
    fn ssh(&self) -> Option<SshEndpoint>;

    /// User to log in as, whom the machine's config must provide for.
    fn login_user(&self) -> &str {
        "core"
    }

    /// Names and addresses that its certificate must carry, beside its own name.
    fn certificate_names(&self) -> Vec<String>;

    /// Whether its engine was there before us, so that we neither configure nor check it.
    fn has_own_engine(&self) -> bool {
        false
    }

    /// Whether its ssh server was there before us: its host key is pinned at the first connection, and
    /// the key to log in with is the user's.
    fn has_own_ssh(&self) -> bool {
        false
    }

    /// Port forwards from this workstation, if the driver uses any.
    fn forwards(&self) -> Vec<Forward> {
        Vec::new()
    }

    /// Adds a port forward. A host port of 0 lets the driver choose; the result has its choice.
    fn add_forward(&mut self, _session: &Session<'_>, _forward: Forward) -> Result<Forward, DriverError> {
        Err(DriverError::unsupported(self.name(), "port forwards"))
    }

    /// Removes a port forward.
    fn remove_forward(&mut self, _session: &Session<'_>, _forward: &Forward) -> Result<(), DriverError> {
        Err(DriverError::unsupported(self.name(), "port forwards"))
    }

    /// Directories of this workstation that the machine sees.
    fn directories(&self) -> Vec<Directory> {
        Vec::new()
    }

    /// Attaches a directory, at once if the machine runs. The number is the driver's to choose. Its files are
    /// served by the caller.
    fn add_directory(
        &mut self,
        _session: &Session<'_>,
        _directory: Directory,
    ) -> Result<Directory, DriverError> {
        Err(DriverError::unsupported(self.name(), "directories of this workstation"))
    }

    /// Detaches it.
    fn remove_directory(&mut self, _session: &Session<'_>, _number: u32) -> Result<(), DriverError> {
        Err(DriverError::unsupported(self.name(), "directories of this workstation"))
    }

    /// Names the command that serves all directories of the machine. A driver that can use such a file server
    /// starts it with the machine: in the machine's directory, and with a socket that listens on
    /// [`crate::directory::SERVER_SOCKET`] as its standard input.
    fn set_file_server(&mut self, _command: Vec<OsString>) {}

    /// Whether the machine uses that file server, or will once it is started. One that has ended is started again.
    fn ensure_file_server(&mut self, _session: &Session<'_>) -> Result<bool, DriverError> {
        Ok(false)
    }

    /// Lets the next start use another release, and says which it used until now.
    fn set_image(&mut self, _session: &Session<'_>, _image: &str) -> Result<String, DriverError> {
        Err(DriverError::unsupported(self.name(), "images"))
    }

    /// Which release it boots, if it boots one of ours.
    fn image(&self) -> Option<String> {
        None
    }

    /// What it is made of now, and from its next start on.
    fn resources(&self) -> Result<(Resources, Resources), DriverError> {
        Err(DriverError::elsewhere(self.name(), "memory or disk that rmachine could change"))
    }

    /// Lets the next start use other resources, and says which. Nothing is changed if they cannot be.
    fn change_resources(
        &mut self,
        _session: &Session<'_>,
        _change: &Change,
    ) -> Result<Resources, DriverError> {
        Err(DriverError::elsewhere(self.name(), "memory or disk that rmachine could change"))
    }

    /// Halts its processors; memory and devices stay. Already halted is fine.
    fn pause(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Err(DriverError::elsewhere(self.name(), "pause"))
    }

    /// Lets it go on after a pause. Already running is fine.
    fn resume(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Err(DriverError::elsewhere(self.name(), "pause"))
    }

    /// Copies its disk, as it is at this moment, into a new file. The machine may run, and runs on.
    fn copy_disk(&mut self, _session: &Session<'_>, _to: &Path) -> Result<(), DriverError> {
        Err(DriverError::elsewhere(self.name(), "disk that rmachine could copy"))
    }

    /// Puts such a copy in the place of its disk, which becomes the new file `old`. The machine is off.
    fn replace_disk(&mut self, _session: &Session<'_>, _from: &Path, _old: &Path) -> Result<(), DriverError> {
        Err(DriverError::elsewhere(self.name(), "disk that rmachine could copy"))
    }

    /// What `config.json` keeps for the same machine under another name.
    fn renamed(&self, _name: &MachineName) -> Result<serde_json::Value, DriverError> {
        Err(DriverError::elsewhere(self.name(), "names that rmachine could change"))
    }

    /// What `config.json` keeps for another machine that is made like this one.
    fn copied(&self, _name: &MachineName, _id: Uuid) -> Result<serde_json::Value, DriverError> {
        Err(DriverError::elsewhere(self.name(), "disk that rmachine could copy"))
    }
}

/// Where a machine is kept.
#[derive(Clone, Debug)]
pub struct MachineDir {
    /// The store, absolute.
    pub store: PathBuf,
    /// The machine's directory in it, absolute. It belongs to the machine alone.
    pub dir: PathBuf,
    /// Its name.
    pub name: MachineName,
    /// Its identity, which outlives every name and process.
    pub id: Uuid,
}

/// The former name of [`MachineDir`].
#[deprecated(note = "use `MachineDir`")]
#[doc(hidden)]
pub type Place = MachineDir;

impl MachineDir {
    /// The machine's directory as the store names it.
    #[must_use]
    pub fn relative_dir(&self) -> PathBuf {
        self.dir.strip_prefix(&self.store).map_or_else(|_| self.dir.clone(), Path::to_path_buf)
    }
}

/// What every driver call needs to know of its surroundings.
pub struct Session<'a> {
    /// Where the machine is kept.
    pub place: &'a MachineDir,
    /// Receives progress events.
    pub observer: &'a dyn Observer,
    /// Set when the user interrupts the command.
    pub cancel: &'a Cancel,
    /// How long a machine may take from power on to ready.
    pub ready_limit: Duration,
}

/// A flag that means: stop, clean up, return [`ErrorKind::Cancelled`].
#[derive(Clone, Debug, Default)]
pub struct Cancel(Arc<AtomicBool>);

impl Cancel {
    /// Sets the flag.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Whether it is set.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    /// An error once it is set.
    pub fn check(&self) -> Result<(), DriverError> {
        if self.is_cancelled() { Err(DriverError::cancelled()) } else { Ok(()) }
    }
}

/// Displays the progress of a call.
pub trait Observer: Sync {
    /// Handles one event. Must not block for long.
    fn notice(&self, event: Event);
}

/// Something worth showing while a call runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// rmachine or a driver did something; a short sentence.
    Step(String),
    /// The machine itself came this far.
    Stage {
        /// How far.
        stage: Stage,
        /// Milliseconds since its kernel started, by its own clock.
        uptime_ms: u64,
        /// What a person may want to know of it, or empty.
        detail: String,
    },
    /// Something is wrong, yet it goes on; a sentence.
    Warning(String),
}

/// Where an ssh server is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshEndpoint {
    /// Address or name.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// User to log in as.
    pub user: String,
}

/// Transport of a [`Forward`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// A byte stream.
    Tcp,
    /// Datagrams.
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// A port forward from this workstation into a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Forward {
    /// Transport.
    pub protocol: Protocol,
    /// Address on this workstation.
    pub host_address: IpAddr,
    /// Port on this workstation.
    pub host_port: u16,
    /// Port in the machine.
    pub guest_port: u16,
}

impl fmt::Display for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} -> {}/{}", self.host_address, self.host_port, self.guest_port, self.protocol)
    }
}

//! The trait that every machine driver implements, and the types that its methods use.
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
///
/// # Writing a driver
///
/// A driver needs only the required methods, which come first:
///
/// | purpose | methods |
/// | --- | --- |
/// | store the machine | [`Self::name`], [`Self::data`] |
/// | create it, in this order | [`Self::check`], [`Self::create`], [`Self::start`], [`Self::wait_ready`] |
/// | operate it | [`Self::stop`], [`Self::kill`], [`Self::remove`], [`Self::state`] |
/// | connect to it | [`Self::address`], [`Self::ssh`], [`Self::engine_url`], [`Self::certificate_names`] |
///
/// For a cloud, implement `machine_cloud::Provider` instead: `machine_cloud::ServerDriver` makes a driver of it.
///
/// # Optional methods
///
/// Every other method has a default that suits a driver without the feature. These methods form three groups:
///
/// - from [`Self::allocate`]: further steps of the life cycle, and details of the machine;
/// - from [`Self::private_address`]: a cloud's private network and firewall;
/// - from [`Self::emulation_reason`]: virtual machines on this workstation, such as QEMU's.
///
/// The groups are not separate traits because this trait is a released interface. Moving a method would break every
/// driver that overrides it, and every caller that imports only `Driver`.
pub trait Driver: Send {
    /// Returns the name of the driver, as given after `-d`.
    fn name(&self) -> &'static str;

    /// Returns the driver's part of `config.json`, which must never hold a secret.
    fn data(&self) -> serde_json::Value;

    /// Checks that the machine can be created, without creating anything.
    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Creates the machine's resources; a provider may power the machine on at once. `ignition` is its whole config.
    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError>;

    /// Powers the machine on. Succeeds if it is running already.
    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Waits until the machine reports that it is ready, or that its boot has failed.
    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Shuts the machine down, and powers it off if that takes too long.
    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Powers the machine off without a shutdown.
    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Removes everything outside the machine's directory that `create` and `start` created.
    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError>;

    /// Returns the machine's current state within `limit`. If the provider reports other addresses than the stored
    /// ones, [`Self::address`] and [`Self::data`] return the new addresses from then on.
    fn state(&self, place: &MachineDir, limit: Duration) -> Result<State, DriverError>;

    /// Returns the address or host name that a user would pass to `ssh`.
    fn address(&self) -> Option<String>;

    /// Returns the endpoint of the machine's ssh server.
    fn ssh(&self) -> Option<SshEndpoint>;

    /// Returns the URL of the machine's engine, whether or not the machine is running.
    fn engine_url(&self) -> Option<String>;

    /// Returns the names and addresses that the machine's certificate must carry in addition to the machine's name.
    fn certificate_names(&self) -> Vec<String>;

    // Optional: further steps of the life cycle, and details of the machine.

    /// Creates the resources that need no config, so that the machine's address is known before its certificate is
    /// issued. [`Self::create`] does the same if this was not called.
    fn allocate(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Ok(())
    }

    /// Stops the machine and starts it again.
    fn restart(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.stop(session)?;
        self.start(session)
    }

    /// Fails if [`Self::remove`] is certain to fail, for example with another account's credentials. Changes nothing.
    fn check_removal(&self, _session: &Session<'_>) -> Result<(), DriverError> {
        Ok(())
    }

    /// Returns the machine's architecture, which is known after [`Self::check`] at the latest. [`Self::data`] stores it
    /// under the key `Arch`, unless it is amd64.
    fn arch(&self) -> Arch {
        Arch::deserialize(&self.data()["Arch"]).unwrap_or_default()
    }

    /// Returns an object with current details of the machine, which `inspect` merges into the stored record.
    fn live(&self, _place: &MachineDir) -> serde_json::Value {
        serde_json::Value::Null
    }

    /// Returns the release that the machine boots, if it boots one of ours.
    fn image(&self) -> Option<String> {
        None
    }

    /// Returns the user to log in as. The machine's config must provide that user.
    fn login_user(&self) -> &str {
        "core"
    }

    /// Whether the machine came with an engine, which rmachine then neither configures nor checks.
    fn has_own_engine(&self) -> bool {
        false
    }

    /// Whether the machine came with an ssh server. If so, rmachine pins the host key at the first connection and logs
    /// in with the user's key.
    fn has_own_ssh(&self) -> bool {
        false
    }

    /// Fails if the driver can never stop the machine, so that a command does not drain it in vain.
    fn check_stop(&self) -> Result<(), DriverError> {
        Ok(())
    }

    // Optional: a cloud's private network and firewall.

    /// Returns the machine's address in the provider's private network, if it has one.
    fn private_address(&self) -> Option<String> {
        None
    }

    /// Whether [`Self::set_cluster_peers`] has an effect.
    fn manages_firewall(&self) -> bool {
        false
    }

    /// Opens the cluster's ports to `members` and to this workstation, and closes them to all other addresses. If
    /// `members` is empty, the ports are closed to the workstation too.
    fn set_cluster_peers(&self, _session: &Session<'_>, _members: &[IpAddr]) -> Result<(), DriverError> {
        Ok(())
    }

    /// Opens [`crate::ports::CLUSTER_PORTS`] to every address, if the driver manages a firewall. rmachine itself uses
    /// [`Self::set_cluster_peers`].
    fn open_cluster_ports(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Ok(())
    }

    /// Returns the cluster's name if the machine was created in a cluster's private network and behind its firewall.
    /// Within one driver, all machines of that network share the firewall, so it is enough to call
    /// [`Self::set_cluster_peers`] on one machine.
    fn cluster_network(&self) -> Option<&MachineName> {
        None
    }

    /// Returns whether the machine has no firewall, and [`Self::add_cluster_firewall`] can give it one.
    fn can_add_cluster_firewall(&self) -> bool {
        false
    }

    /// Puts a running machine behind its cluster's firewall, which it creates if necessary. The firewall first admits
    /// `members`, this workstation and the rules in `open`, so no traffic that is to continue is ever dropped. The
    /// driver's data changes only if all steps succeed, and the call can be repeated. It takes the firewalls' lock.
    fn add_cluster_firewall(
        &mut self,
        _session: &Session<'_>,
        _cluster: &MachineName,
        _members: &[IpAddr],
        _open: &Rules,
    ) -> Result<(), DriverError> {
        Err(DriverError::unsupported(self.name(), "firewall for a cluster"))
    }

    /// Returns the rules of the firewall of [`Self::cluster_network`], or else of the machine's own firewall if the
    /// driver [manages](Self::manages_firewall) one.
    fn firewall_rules(&self, _session: &Session<'_>) -> Result<Rules, DriverError> {
        Err(DriverError::unsupported(self.name(), "firewall for a cluster"))
    }

    /// Adds and removes the given rules in the cluster's firewall, and keeps all other rules. The caller holds the lock
    /// of the cluster's firewalls.
    fn change_firewall(
        &self,
        _session: &Session<'_>,
        _add: &Rules,
        _remove: &Rules,
    ) -> Result<(), DriverError> {
        Err(DriverError::unsupported(self.name(), "firewall for a cluster"))
    }

    // Optional: virtual machines on this workstation.

    /// Returns why the machine's CPU was emulated at its last start, if it was.
    fn emulation_reason(&self) -> Option<String> {
        None
    }

    /// Port forwards from this workstation, if the driver uses any.
    fn forwards(&self) -> Vec<Forward> {
        Vec::new()
    }

    /// Adds a port forward and returns it. If the host port is 0, the driver chooses a port.
    fn add_forward(&mut self, _session: &Session<'_>, _forward: Forward) -> Result<Forward, DriverError> {
        Err(DriverError::unsupported(self.name(), "port forwards"))
    }

    /// Removes a port forward.
    fn remove_forward(&mut self, _session: &Session<'_>, _forward: &Forward) -> Result<(), DriverError> {
        Err(DriverError::unsupported(self.name(), "port forwards"))
    }

    /// Returns the directories of this workstation that are shared with the machine.
    fn directories(&self) -> Vec<Directory> {
        Vec::new()
    }

    /// Attaches a directory, at once if the machine is running. The driver chooses the directory's number, and the
    /// caller serves its files.
    fn add_directory(
        &mut self,
        _session: &Session<'_>,
        _directory: Directory,
    ) -> Result<Directory, DriverError> {
        Err(DriverError::unsupported(self.name(), "directories of this workstation"))
    }

    /// Detaches the directory with this number.
    fn remove_directory(&mut self, _session: &Session<'_>, _number: u32) -> Result<(), DriverError> {
        Err(DriverError::unsupported(self.name(), "directories of this workstation"))
    }

    /// Sets the command of the file server for all of the machine's directories. A driver that supports such a server
    /// starts it together with the machine. The server runs in the machine's directory, and its standard input is a
    /// socket that listens on [`crate::directory::SERVER_SOCKET`].
    fn set_file_server(&mut self, _command: Vec<OsString>) {}

    /// Returns whether the machine uses the file server of [`Self::set_file_server`], or will at its next start.
    /// Restarts the file server if it has exited.
    fn ensure_file_server(&mut self, _session: &Session<'_>) -> Result<bool, DriverError> {
        Ok(false)
    }

    /// Sets the release for the next start, and returns the previous release.
    fn set_image(&mut self, _session: &Session<'_>, _image: &str) -> Result<String, DriverError> {
        Err(DriverError::unsupported(self.name(), "images"))
    }

    /// Returns the machine's current resources, and the resources that it will have after its next start.
    fn resources(&self) -> Result<(Resources, Resources), DriverError> {
        Err(DriverError::missing_feature(self.name(), "memory or disk that rmachine could change"))
    }

    /// Changes the resources for the next start and returns them. An impossible change has no effect.
    fn change_resources(
        &mut self,
        _session: &Session<'_>,
        _change: &Change,
    ) -> Result<Resources, DriverError> {
        Err(DriverError::missing_feature(self.name(), "memory or disk that rmachine could change"))
    }

    /// Halts the machine's CPUs, and keeps its memory and devices. Succeeds if it is paused already.
    fn pause(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Err(DriverError::missing_feature(self.name(), "pause"))
    }

    /// Resumes a paused machine. Succeeds if it is running already.
    fn resume(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Err(DriverError::missing_feature(self.name(), "pause"))
    }

    /// Copies a snapshot of the machine's disk into a new file. A running machine keeps running.
    fn copy_disk(&mut self, _session: &Session<'_>, _to: &Path) -> Result<(), DriverError> {
        Err(DriverError::missing_feature(self.name(), "disk that rmachine could copy"))
    }

    /// Replaces the disk of a stopped machine with a copy from [`Self::copy_disk`]. The previous disk is kept as a new
    /// file at the path `old`.
    fn replace_disk(&mut self, _session: &Session<'_>, _from: &Path, _old: &Path) -> Result<(), DriverError> {
        Err(DriverError::missing_feature(self.name(), "disk that rmachine could copy"))
    }

    /// Returns the [`Self::data`] of this machine under another name.
    fn renamed(&self, _name: &MachineName) -> Result<serde_json::Value, DriverError> {
        Err(DriverError::missing_feature(self.name(), "names that rmachine could change"))
    }

    /// Returns the [`Self::data`] of a clone of this machine.
    fn copied(&self, _name: &MachineName, _id: Uuid) -> Result<serde_json::Value, DriverError> {
        Err(DriverError::missing_feature(self.name(), "disk that rmachine could copy"))
    }
}

/// A machine's location in the store, and its identity.
#[derive(Clone, Debug)]
pub struct MachineDir {
    /// The absolute path of the store.
    pub store: PathBuf,
    /// The absolute path of the machine's directory, which belongs to this machine alone.
    pub dir: PathBuf,
    /// The machine's name.
    pub name: MachineName,
    /// The machine's id, which stays the same across renames and restarts.
    pub id: Uuid,
}

/// The former name of [`MachineDir`].
#[deprecated(note = "use `MachineDir`")]
#[doc(hidden)]
pub type Place = MachineDir;

impl MachineDir {
    /// Returns the machine's directory relative to the store.
    #[must_use]
    pub fn relative_dir(&self) -> PathBuf {
        self.dir.strip_prefix(&self.store).map_or_else(|_| self.dir.clone(), Path::to_path_buf)
    }
}

/// The context of a driver call.
pub struct Session<'a> {
    /// The machine's location in the store.
    pub place: &'a MachineDir,
    /// The observer that receives progress events.
    pub observer: &'a dyn Observer,
    /// The flag that is set when the user interrupts the command.
    pub cancel: &'a Cancel,
    /// How long a machine may take from power on to ready.
    pub ready_limit: Duration,
}

/// A flag that tells a call to stop, clean up and return [`ErrorKind::Cancelled`].
#[derive(Clone, Debug, Default)]
pub struct Cancel {
    cancelled: Arc<AtomicBool>,
}

impl Cancel {
    /// Sets the flag.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::SeqCst);
    }

    /// Returns whether the flag is set.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::SeqCst)
    }

    /// Fails if the flag is set.
    pub fn check(&self) -> Result<(), DriverError> {
        if self.is_cancelled() { Err(DriverError::cancelled()) } else { Ok(()) }
    }
}

/// Displays the progress of a call.
pub trait Observer: Sync {
    /// Handles one event. Must not block for long.
    fn notice(&self, event: Event);
}

/// A progress event to show while a call runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A short message about a step that rmachine or a driver has performed.
    Step(String),
    /// The machine has reported a boot stage.
    Stage {
        /// The stage that the machine has reached.
        stage: Stage,
        /// Milliseconds since the machine's kernel started, by its own clock.
        uptime_ms: u64,
        /// Details of the stage for the user, or empty.
        detail: String,
    },
    /// A message about a problem that does not stop the call.
    Warning(String),
}

/// The address of an ssh server, and the user to log in as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshEndpoint {
    /// The server's address or host name.
    pub host: String,
    /// The server's TCP port.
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
    /// The transport protocol.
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

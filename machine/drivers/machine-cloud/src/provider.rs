//! The calls that a provider of servers implements.

use std::net::IpAddr;

use machine_core::driver::{DriverError, ErrorKind, MachineDir};
use machine_core::firewall::Rules;
use machine_core::ports::{ENGINE_PORT, SSH_PORT};
use machine_driver::Arch;
use machine_types::State;
use serde::{Deserialize, Serialize};

use crate::{ApiError, ApiResult, Call, ClusterNetwork, Firewall, Owner};

/// Creates and controls the server of one machine. Waiting, ssh and the engine are [`crate::ServerDriver`]'s job.
pub trait Provider: Send {
    /// Returns the operating system that the server boots.
    fn system(&self) -> System;

    /// The user to log in as on a [`System::Hostos`].
    fn login_user(&self) -> &str {
        "core"
    }

    /// Returns the name and architecture of the server's type, if the provider offers several architectures. Creates
    /// nothing.
    fn server_type(&self, _call: &Call<'_>) -> ApiResult<Option<(&str, Arch)>> {
        Ok(None)
    }

    /// Validates settings and credentials. Creates nothing.
    fn check(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()>;

    /// Creates the server and its resources, skipping those that exist. The server need not be running afterwards.
    fn create(&self, call: &Call<'_>, launch: &Launch<'_>) -> ApiResult<()>;

    /// The machine's server, if it has one.
    fn server(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<Server>>;

    /// If the driver chose the server's location, returns the key of the stored setting for a location, and the value
    /// that names the server's.
    fn chosen_location(&self, _call: &Call<'_>, _machine: &MachineDir) -> ApiResult<Option<(&str, String)>> {
        Ok(None)
    }

    /// Requests a change of state, once. The caller retries and waits.
    fn power(&self, call: &Call<'_>, machine: &MachineDir, server: &Server, power: Power) -> ApiResult<()>;

    /// Reboots the server. Returns `false` if the caller must stop and start the server instead.
    fn reboot(&self, _call: &Call<'_>, _machine: &MachineDir) -> ApiResult<bool> {
        Ok(false)
    }

    /// Opens these TCP ports to every address, in a firewall that the provider manages.
    fn open_ports(&self, _call: &Call<'_>, _machine: &MachineDir, _ports: &[u16]) -> ApiResult<()> {
        Ok(())
    }

    /// Whether [`Self::set_cluster_peers`] has an effect.
    fn manages_firewall(&self) -> bool {
        false
    }

    /// Implements [`machine_core::driver::Driver::set_cluster_peers`]. If `workstation` is `None`, the workstation's
    /// rules stay unchanged.
    fn set_cluster_peers(
        &self,
        _call: &Call<'_>,
        _machine: &MachineDir,
        _members: &[IpAddr],
        _workstation: Option<IpAddr>,
    ) -> ApiResult<()> {
        Ok(())
    }

    /// Returns the rules of the machine's own firewall, without those for members and workstations. It is called only if
    /// [`Self::manages_firewall`] is true.
    fn firewall_rules(&self, _call: &Call<'_>, _machine: &MachineDir) -> ApiResult<Rules> {
        Err(no_rules())
    }

    /// Adds and removes rules of the machine's own firewall. Machines that join its cluster later get the same rules.
    fn change_firewall(
        &self,
        _call: &Call<'_>,
        _machine: &MachineDir,
        _add: &Rules,
        _remove: &Rules,
    ) -> ApiResult<()> {
        Err(no_rules())
    }

    /// Returns the network of the machine's cluster and the interface to its firewall. If a provider returns them, they
    /// are used instead of [`Self::set_cluster_peers`].
    fn cluster_network(&self) -> Option<(&ClusterNetwork, &dyn Firewall)> {
        None
    }

    /// Returns whether the existing server has no firewall, and can be put behind that of its cluster.
    fn can_add_cluster_firewall(&self) -> bool {
        false
    }

    /// Creates the cluster's missing resources for an existing server, which it does not change. Afterwards
    /// [`Self::cluster_network`] returns `network`. The caller holds the network's lock.
    fn prepare_cluster_firewall(
        &mut self,
        _call: &Call<'_>,
        _machine: &MachineDir,
        _network: &ClusterNetwork,
    ) -> ApiResult<()> {
        Err(no_rules())
    }

    /// Puts the existing server behind the firewall that [`Self::prepare_cluster_firewall`] has created.
    fn apply_cluster_firewall(&self, _call: &Call<'_>, _machine: &MachineDir) -> ApiResult<()> {
        Err(no_rules())
    }

    /// Returns the account that the credentials belong to, if the provider reports it.
    fn account(&self, _call: &Call<'_>) -> ApiResult<Option<String>> {
        Ok(None)
    }

    /// Returns a secret text that is the same only for the same account. A provider that reports no
    /// [account](Self::account) returns its endpoint and token.
    fn credentials(&self) -> Option<String> {
        None
    }

    /// Returns whether the account lists any resource of the machine. If the credentials are stored with the machine,
    /// the account is always the right one, so the provider may return true without checking.
    fn knows(&self, _call: &Call<'_>, _machine: &MachineDir) -> ApiResult<bool> {
        Ok(true)
    }

    /// Whether the server with this id exists, whatever its tags are.
    fn has_server(&self, _call: &Call<'_>, _id: &str) -> ApiResult<bool> {
        Ok(false)
    }

    /// Removes every resource that `create` created, even if `create` failed or was killed.
    fn remove(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()>;
}

fn no_rules() -> ApiError {
    DriverError::new(ErrorKind::Unsupported, "the driver cannot list or change a firewall's rules").into()
}

/// The operating system of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    /// A distribution with systemd, on which the daemons are installed over ssh.
    #[default]
    Linux,
    /// Our own image, configured by Ignition.
    Hostos,
}

/// The parameters of a new server.
pub struct Launch<'a> {
    /// The machine that the server is created for.
    pub machine: &'a MachineDir,
    /// The tags of every resource.
    pub owner: Owner,
    /// The public key for logging in to the server, as an `authorized_keys` line.
    pub public_key: &'a str,
    /// The Ignition config, for [`System::Hostos`].
    pub ignition: Option<&'a str>,
}

/// A server as its provider reports it. This is also the result of an external driver's `status`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default)]
pub struct Server {
    /// The provider's id of the server.
    pub id: String,
    /// The server's power state.
    pub state: State,
    /// The address at which this workstation reaches the server.
    pub address: Option<IpAddr>,
    /// The server's address in the provider's private network.
    pub private_address: Option<IpAddr>,
    /// The address for ssh, if it differs from `address`.
    pub ssh_address: Option<IpAddr>,
    /// The server's ssh port.
    pub ssh_port: u16,
    /// The user to log in as on a [`System::Linux`].
    pub ssh_user: String,
    /// The port of the server's engine.
    pub engine_port: u16,
}

impl Default for Server {
    fn default() -> Self {
        Self {
            id: String::new(),
            state: State::Error,
            address: None,
            private_address: None,
            ssh_address: None,
            ssh_port: SSH_PORT,
            ssh_user: "root".into(),
            engine_port: ENGINE_PORT,
        }
    }
}

/// A change of a server's power state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// Power on.
    On,
    /// Request an orderly shutdown.
    Shutdown,
    /// Cut the power.
    Off,
}

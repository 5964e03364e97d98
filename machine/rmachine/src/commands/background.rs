//! The arguments of the hidden commands that run in the background. They are started by rmachine itself, or when the
//! user logs in.

use clap::Args;
use machine_types::MachineName;

/// Flags of the hidden command that the login entry runs.
#[derive(Debug, Args)]
pub(crate) struct Autostart {
    /// Shut the machines down instead (used at logout)
    #[arg(long)]
    pub(super) stop: bool,
}

/// Arguments of the hidden command that runs the Kubernetes API forwarder.
#[derive(Debug, Args)]
pub(crate) struct Forwarder {
    /// Name of the cluster
    pub(super) name: MachineName,
}

/// The hidden command that runs the member relay takes no arguments.
#[derive(Debug, Args)]
pub(crate) struct Relay {}

/// Arguments of the hidden command that runs the network switch.
#[derive(Debug, Args)]
pub(crate) struct Switch {
    /// Name of the cluster [default: the shared network]
    pub(super) cluster: Option<MachineName>,
}

/// Arguments of the hidden command that runs the port companion.
#[derive(Debug, Args)]
pub(crate) struct Companion {
    /// Name of the machine
    pub(super) name: MachineName,
}

/// Arguments of the hidden command that runs a file server.
#[derive(Debug, Args)]
pub(crate) struct ServeDirectory {
    /// Name of the machine
    pub(super) machine: MachineName,
    /// Number of the directory, if it has a serial port of its own
    pub(super) number: Option<u32>,
}

/// Arguments of the hidden command that runs the socket server.
#[derive(Debug, Args)]
pub(crate) struct ServeSocket {
    /// Name of the machine
    pub(super) name: MachineName,
    /// Start the machine at the first request; standard input may be the socket
    #[arg(long)]
    pub(super) at_login: bool,
}

/// Arguments of the hidden command that runs the machine watcher.
#[derive(Debug, Args)]
pub(crate) struct Watch {
    /// Name of the machine
    pub(super) name: MachineName,
    /// Only start the machine's background processes that have died
    #[arg(long)]
    pub(super) revive: bool,
}

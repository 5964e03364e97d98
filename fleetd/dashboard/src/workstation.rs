//! What only the workstation of the machines knows and can do. A cluster member has none of it.

use std::net::SocketAddr;

use crate::Status;

/// The owner of the machines. `machine` is a [`Machine::name`](crate::Machine::name). The methods may block.
pub trait Workstation: Send + Sync {
    /// How a browser here reaches the ports that containers on the machine publish.
    fn ports(&self, machine: &str) -> PortAccess;

    /// Starts a machine, or resumes it, and returns when it is ready.
    ///
    /// # Errors
    /// The message for the page.
    fn power(&self, machine: &str, action: PowerAction) -> Result<(), String>;

    /// What needs attention in the Kubernetes of a cluster, if it has one.
    fn kubernetes(&self, _cluster: &str) -> Vec<KubernetesProblem> {
        Vec::new()
    }
}

/// A pod or node that needs attention, or Kubernetes as a whole.
#[derive(Clone, Debug, PartialEq)]
pub struct KubernetesProblem {
    /// That of a pod.
    pub namespace: Option<String>,
    /// Empty for the whole.
    pub name: String,
    /// The node that it is, or is on; or empty.
    pub node: String,
    /// What is wrong.
    pub status: Status,
}

/// What brings a machine back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PowerAction {
    /// It is off.
    Start,
    /// It is paused.
    Resume,
}

impl PowerAction {
    /// The command of rmachine that does it.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Resume => "resume",
        }
    }
}

/// The way to the published TCP ports of a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PortAccess {
    /// Each has its own number at this host name or address.
    Direct(String),
    /// These ports of the machine are forwarded from these addresses. The others are closed.
    Forwarded(Vec<(u16, SocketAddr)>),
}

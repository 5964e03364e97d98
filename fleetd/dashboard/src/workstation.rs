//! Information and actions that require the workstation that owns the machines. They are not available if the dashboard
//! runs on a cluster member.

use std::net::SocketAddr;

use crate::Status;

/// The workstation that owns the machines. In each method, `machine` is a [`Machine::name`](crate::Machine::name). The
/// methods may block.
pub trait Workstation: Send + Sync {
    /// How a browser here reaches the ports that containers on the machine publish.
    fn ports(&self, machine: &str) -> PortAccess;

    /// Starts a machine, or resumes it, and returns when it is ready.
    ///
    /// # Errors
    /// The action failed. The message is shown on the page.
    fn power(&self, machine: &str, action: PowerAction) -> Result<(), String>;

    /// Returns the problems that need attention in a cluster's Kubernetes, if the cluster runs Kubernetes.
    fn kubernetes(&self, _cluster: &str) -> Vec<KubernetesProblem> {
        Vec::new()
    }
}

/// A pod or node that needs attention, or Kubernetes as a whole.
#[derive(Clone, Debug, PartialEq)]
pub struct KubernetesProblem {
    /// The namespace, if this is a pod.
    pub namespace: Option<String>,
    /// The name of the pod or node, or empty for Kubernetes as a whole.
    pub name: String,
    /// The node itself or the pod's node. It may be empty.
    pub node: String,
    /// The description of the problem.
    pub status: Status,
}

/// An action that makes a machine run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PowerAction {
    /// Start a machine that is off.
    Start,
    /// Resume a paused machine.
    Resume,
}

impl PowerAction {
    /// Returns the rmachine command for this action.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Resume => "resume",
        }
    }
}

/// How the published TCP ports of a machine are reached.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PortAccess {
    /// Each port is reachable under its own number at this host name or address.
    Direct(String),
    /// Only the listed ports are reachable. Each entry holds a port of the machine and the address that is forwarded to
    /// that port.
    Forwarded(Vec<(u16, SocketAddr)>),
}

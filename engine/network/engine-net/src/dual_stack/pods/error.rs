//! The errors of pod networking.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use crate::dual_stack::model::Protocol;
use crate::dual_stack::{NetError, Subnet};

/// An error of the pod network. Users see its message as an event of a pod, or as a condition of the node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PodError {
    #[error(transparent)]
    Net(#[from] NetError),
    #[error("the node has no pod range yet; kube-controller-manager assigns it")]
    NoRange,
    #[error("cannot use the pod range {range}: {reason}")]
    Range { range: String, reason: &'static str },
    #[error("all addresses of the node's pod range {0} are in use")]
    Exhausted(Subnet),
    #[error("cannot open hostPort {port}")]
    HostPort {
        port: u16,
        #[source]
        source: NetError,
    },
    #[error(
        "cannot open hostPort {port}/{protocol}: another program, container or pod uses it at {ip}; \
         choose another port, or a free address as hostIP"
    )]
    HostPortTaken { protocol: Protocol, ip: IpAddr, port: u16 },
    #[error("hostIP {0} is not supported: the built-in network has only IPv4; remove hostIP")]
    HostIp(IpAddr),
    #[error("could not {action} {path}")]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not apply the pod's network policies: {0}")]
    Gate(String),
    #[error("the annotation {annotation} is {value:?}; write bits per second from 1k to 1P, such as 10M")]
    Bandwidth { annotation: &'static str, value: String },
    #[error("no CNI configuration in {0}; install a network plugin")]
    NoConfiguration(PathBuf),
    #[error("invalid CNI configuration {path}: {reason}")]
    Configuration { path: PathBuf, reason: &'static str },
    #[error("CNI plugin {plugin} failed ({command}): {message}")]
    Plugin { plugin: String, command: &'static str, message: String },
}

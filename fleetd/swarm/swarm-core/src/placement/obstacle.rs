//! Explains why a container cannot be placed, either in detail for one machine or as Docker's summary for all machines.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use engine_node_api::encryption::PLUGIN;
use swarm_api::{Availability, Protocol, settings};

use crate::encryption::UNABLE;

/// What rules a machine out. It displays as a predicate: "node1 *is down*".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Down,
    Availability(Availability),
    Memory { needed: u64, free: u64 },
    Cpu { needed: u64, free: u64 },
    GenericResource(String),
    Plugin(String),
    Constraint(String),
    Platform(String),
    HostPort(Protocol, u32),
    MaxReplicas(u64),
}

/// The error of a pending task: `no suitable node (insufficient resources on 2 nodes)`.
pub fn summary(obstacles: &[Obstacle]) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    obstacles.iter().for_each(|obstacle| *counts.entry(obstacle.phrase()).or_default() += 1);
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    let nodes = |count| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
    let phrases: Vec<_> =
        counts.into_iter().map(|((_, phrase), count)| phrase.replace("NODES", &nodes(count))).collect();
    if phrases.is_empty() {
        "no suitable node".to_owned()
    } else {
        format!("no suitable node ({})", phrases.join("; "))
    }
}

impl Obstacle {
    /// Returns the obstacle's rank, and Docker's phrase for it. In a summary, the rank orders obstacles that affect the
    /// same number of nodes, lowest first. `NODES` in the phrase stands for text such as `2 nodes`.
    fn phrase(&self) -> (u8, &'static str) {
        match self {
            Self::Down | Self::Availability(_) => (0, "NODES not available for new tasks"),
            Self::Memory { .. } | Self::Cpu { .. } | Self::GenericResource(_) => {
                (1, "insufficient resources on NODES")
            }
            Self::Plugin(name) if name == PLUGIN => {
                (2, "encrypted network needs WireGuard and a current release on NODES")
            }
            Self::Plugin(name) if name == settings::KEY => (2, "the service needs a newer release on NODES"),
            Self::Plugin(_) => (2, "missing plugin on NODES"),
            Self::Constraint(_) => (3, "scheduling constraints not satisfied on NODES"),
            Self::Platform(_) => (4, "unsupported platform on NODES"),
            Self::HostPort(..) => (5, "host-mode port already in use on NODES"),
            Self::MaxReplicas(_) => (6, "max replicas per node limit exceed"),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpus = |nanos: &u64| *nanos as f64 / 1e9;
        match self {
            Self::Down => write!(f, "is down"),
            Self::Availability(availability) => write!(f, "has availability {availability}"),
            Self::Memory { needed, free } => {
                write!(f, "has {} MiB unreserved, {} MiB are needed", free >> 20, needed.div_ceil(1 << 20))
            }
            Self::Cpu { needed, free } => {
                write!(f, "has {} CPUs unreserved, {} are needed", cpus(free), cpus(needed))
            }
            Self::GenericResource(kind) => write!(f, "has too few of the resource {kind}"),
            Self::Plugin(name) if name == PLUGIN => f.write_str(UNABLE),
            Self::Plugin(name) if name == settings::KEY => {
                write!(f, "runs a release that does not know {name}")
            }
            Self::Plugin(name) => write!(f, "lacks the driver {name}"),
            Self::Constraint(constraint) => write!(f, "does not satisfy {constraint}"),
            Self::Platform(platform) => write!(f, "is {platform}, which the image does not support"),
            Self::HostPort(protocol, port) => write!(f, "has another task on port {port}/{protocol}"),
            Self::MaxReplicas(limit) => write!(f, "has reached --replicas-max-per-node {limit}"),
        }
    }
}

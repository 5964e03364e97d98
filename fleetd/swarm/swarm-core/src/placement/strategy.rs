//! Classic swarm's ways to choose among the machines that can take a single container.

use std::cmp::Reverse;
use std::fmt;

use super::{Candidate, Request, Reservation};

/// How a machine is chosen for a container. Machines are ranked by the share of their resources that is reserved, and
/// then by their number of containers. Only resources that the container requests are counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strategy {
    /// The emptiest machine.
    #[default]
    Spread,
    /// The fullest machine.
    Binpack,
    /// Any machine.
    Random,
}

impl Strategy {
    /// Returns the index of the best machine. In a tie, the first machine wins. `eligible` must not include any machine
    /// with a [`Candidate::obstacle`].
    pub fn choose(self, request: &Request, eligible: &[&Candidate<'_>], random: u32) -> Option<usize> {
        let load = |index: &usize| (reserved_share(eligible[*index], request), eligible[*index].containers);
        match self {
            Self::Spread => (0..eligible.len()).min_by_key(load),
            Self::Binpack => (0..eligible.len()).min_by_key(|index| Reverse(load(index))),
            Self::Random => (random as usize).checked_rem(eligible.len()),
        }
    }
}

/// Returns how full a machine would be after placing the container: the reserved percentage of its memory plus the
/// reserved percentage of its CPUs. A resource counts only if the container requests it.
fn reserved_share(candidate: &Candidate<'_>, request: &Request) -> u128 {
    let total = Reservation::from(&candidate.node.presence.description.resources);
    let percent = |needed: u64, free: u64, total: u64| match needed {
        0 => 0,
        _ => (u128::from(total.saturating_sub(free)) + u128::from(needed)) * 100 / u128::from(total.max(1)),
    };
    percent(request.reservation.memory, candidate.free.memory, total.memory)
        + percent(request.reservation.nano_cpus, candidate.free.nano_cpus, total.nano_cpus)
}

impl std::str::FromStr for Strategy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "spread" => Ok(Self::Spread),
            "binpack" | "binpacking" => Ok(Self::Binpack),
            "random" => Ok(Self::Random),
            _ => Err(format!("`{text}` is not a strategy: use spread, binpack or random")),
        }
    }
}

impl fmt::Display for Strategy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Spread => "spread",
            Self::Binpack => "binpack",
            Self::Random => "random",
        })
    }
}

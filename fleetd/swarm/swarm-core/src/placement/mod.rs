//! Chooses machines for containers. This module knows neither services nor tasks. Describe the container as a
//! [`Request`] and the machines as [`Candidate`]s, then call [`Search::place`] once for each copy. A single container
//! that is not replicated is placed by a [`Strategy`]. The [`Ledger`] says what other schedulers have reserved.
//!
//! This is separate from fleet-core's placement because the filters, their order and their messages are Docker's.

mod candidate;
mod constraint;
mod ledger;
mod obstacle;
pub mod plain;
mod request;
mod strategy;

use std::collections::BTreeMap;

pub use candidate::{Candidate, Candidates, Reservation, Reservations, candidates};
pub use constraint::{Attributes, Constraint};
pub use ledger::{Holder, Ledger};
pub use obstacle::{Obstacle, summary};
pub use request::Request;
pub(crate) use request::drivers;
pub use strategy::Strategy;
use swarm_api::GenericResource;

/// Places any number of copies of one container. All machines are filtered once; after each placement only the chosen
/// machine is checked again.
pub struct Search<'s, 'a> {
    request: &'s Request,
    eligible: Vec<Entry<'s, 'a>>,
    /// The number of copies of the container in each branch of the spread tree. The spread preferences divide the
    /// machines into these branches.
    branch_copies: Vec<usize>,
    obstacles: Vec<Obstacle>,
}

struct Entry<'s, 'a> {
    candidate: &'s mut Candidate<'a>,
    /// The machine's branch for each spread preference.
    branches: Vec<usize>,
    avoided: bool,
    copies: usize,
}

/// Where one copy goes.
#[derive(Debug, PartialEq)]
pub struct Placed<'a> {
    pub machine: &'a str,
    /// The generic resources reserved for the copy.
    pub generic_resources: Vec<GenericResource>,
}

impl<'s, 'a> Search<'s, 'a> {
    /// A search among these machines.
    pub fn new(request: &'s Request, candidates: impl IntoIterator<Item = &'s mut Candidate<'a>>) -> Self {
        let mut search =
            Self { request, eligible: Vec::new(), branch_copies: Vec::new(), obstacles: Vec::new() };
        let mut branch_ids = BTreeMap::new();
        for candidate in candidates {
            let copies = candidate.copies(&request.group);
            let mut branches: Vec<usize> = Vec::new();
            for key in &request.spread {
                let next = branch_ids.len();
                let branch =
                    *branch_ids.entry((branches.last().copied(), candidate.node.label(key))).or_insert(next);
                search.branch_copies.resize(branch_ids.len(), 0);
                search.branch_copies[branch] += copies;
                branches.push(branch);
            }
            let avoided = request.avoid.contains(candidate.node.machine);
            match candidate.obstacle(request) {
                Some(obstacle) => search.obstacles.push(obstacle),
                None => search.eligible.push(Entry { candidate, branches, avoided, copies }),
            }
        }
        search
    }

    /// Reserves room for one copy on the best machine. The spread preferences divide the machines into branches. The
    /// search picks the branch with the fewest copies. Within that branch, it prefers the machines that the request
    /// does not avoid. Of those machines, it picks the one with the fewest copies. A tie goes to the machine with the
    /// fewest containers.
    ///
    /// # Errors
    /// Fails if no machine is eligible. The error lists each machine's obstacle.
    pub fn place(&mut self) -> Result<Placed<'a>, &[Obstacle]> {
        let weight = |branch: &usize| (self.branch_copies[*branch], *branch);
        let load = |entry: &Entry<'_, '_>| (entry.avoided, entry.copies, entry.candidate.containers);
        let best = self.eligible.iter().enumerate().min_by(|(_, a), (_, b)| {
            a.branches
                .iter()
                .map(weight)
                .cmp(b.branches.iter().map(weight))
                .then_with(|| load(a).cmp(&load(b)))
        });
        let Some((index, _)) = best else { return Err(&self.obstacles) };
        let entry = &mut self.eligible[index];
        let placed = Placed {
            machine: entry.candidate.node.machine,
            generic_resources: entry.candidate.reserve(self.request),
        };
        entry.copies += 1;
        entry.branches.iter().for_each(|branch| self.branch_copies[*branch] += 1);
        if let Some(obstacle) = entry.candidate.obstacle(self.request) {
            self.obstacles.push(obstacle);
            self.eligible.remove(index);
        }
        Ok(placed)
    }
}

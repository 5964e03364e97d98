//! Determines whether the key-value store of a cluster has a quorum: how many of its voters serve, how many must serve,
//! and how many remain after machines are stopped or removed. Callers supply the voters, and `cluster_core` defines the
//! majority rule.

use std::fmt;

use cluster_core::quorum::majority;
use machine_types::MachineName;

/// A voting member of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The machine that the voter runs on, or `None` if that machine is no longer in the cluster.
    pub machine: Option<MachineName>,
    /// Whether the voter answers.
    pub serves: bool,
}

/// The voters of one cluster's store at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The cluster's name.
    pub cluster: MachineName,
    /// All voting members, serving or not.
    pub voters: Vec<Voter>,
}

impl Quorum {
    /// Returns how many voters serve.
    #[must_use]
    pub fn serving(&self) -> usize {
        self.voters.iter().filter(|voter| voter.serves).count()
    }

    /// Returns how many voters must serve for the store to take a write.
    #[must_use]
    pub fn needed(&self) -> usize {
        majority(self.voters.len())
    }

    /// Returns whether a majority of the voters serves. A store without voters counts as having a majority, because it
    /// has yet to be started.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.voters.is_empty() || self.serving() >= self.needed()
    }

    /// Returns whether stopping these machines costs the remaining machines their majority. Returns false if no serving
    /// voter would remain, because the whole cluster is then stopped and no machine needs the store.
    #[must_use]
    pub fn stopping_ends_it(&self, stopped: &[MachineName]) -> bool {
        let stays = self.voters.iter().filter(|voter| voter.serves && !voter.is_one_of(stopped)).count();
        self.has_majority() && stays > 0 && stays < self.needed()
    }

    /// Returns whether the remaining voters lack a majority after these machines are removed in the order of
    /// [`Self::removal_order`].
    #[must_use]
    pub fn removing_ends_it(&self, removed: &[MachineName]) -> bool {
        let stay: Vec<&Voter> = self.voters.iter().filter(|voter| !voter.is_one_of(removed)).collect();
        if stay.is_empty() {
            return false;
        }
        // Voters that are down are removed first, which needs a majority of all the current voters.
        let serving = stay.iter().filter(|voter| voter.serves).count();
        !self.has_majority() || serving < majority(stay.len())
    }

    /// Returns the order in which the machines can be removed. Each removal needs a majority of the remaining voters,
    /// so the voters that are down are removed first.
    #[must_use]
    pub fn removal_order(&self, removed: &[MachineName]) -> Vec<MachineName> {
        let serves = |name: &MachineName| {
            self.voters.iter().any(|voter| voter.serves && voter.machine.as_ref() == Some(name))
        };
        let mut order = removed.to_vec();
        order.sort_by_key(|name| serves(name));
        order
    }

    /// Returns the machines whose member does not serve.
    #[must_use]
    pub fn silent(&self) -> Vec<&MachineName> {
        self.voters.iter().filter(|voter| !voter.serves).filter_map(|voter| voter.machine.as_ref()).collect()
    }

    /// Returns a machine whose member serves, and from which the cluster could be recovered.
    #[must_use]
    pub fn survivor(&self) -> Option<&MachineName> {
        self.voters.iter().filter(|voter| voter.serves).find_map(|voter| voter.machine.as_ref())
    }

    /// Returns the commands to suggest when there is no majority.
    #[must_use]
    pub fn advice(&self) -> String {
        let start = match self.silent()[..] {
            [] => format!("rmachine cluster start --cluster {}", self.cluster),
            ref silent => {
                let names: Vec<&str> = silent.iter().map(|name| name.as_str()).collect();
                format!("rmachine start {}", names.join(" "))
            }
        };
        format!("`{start}`; if they are lost: `rmachine cluster recover --cluster {}`", self.cluster)
    }
}

impl Voter {
    fn is_one_of(&self, names: &[MachineName]) -> bool {
        self.machine.as_ref().is_some_and(|name| names.contains(name))
    }
}

/// Formats the quorum as in "1 of 3 kv members of cluster `demo` runs, 2 are needed".
impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let serving = self.serving();
        let needed = self.needed();
        write!(
            f,
            "{serving} of {} kv members of cluster `{}` {}, {needed} {} needed",
            self.voters.len(),
            self.cluster,
            if serving == 1 { "runs" } else { "run" },
            if needed == 1 { "is" } else { "are" },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> MachineName {
        text.parse().expect("a name")
    }

    fn names(text: &str) -> Vec<MachineName> {
        text.split_whitespace().map(name).collect()
    }

    /// Parses voters. In `a b! c`, `b` does not serve. A `?` is a voter whose machine is gone.
    fn quorum(text: &str) -> Quorum {
        let voter = |word: &str| match word.strip_suffix('!') {
            _ if word == "?" => Voter { machine: None, serves: false },
            Some(silent) => Voter { machine: Some(name(silent)), serves: false },
            None => Voter { machine: Some(name(word)), serves: true },
        };
        Quorum { cluster: name("demo"), voters: text.split_whitespace().map(voter).collect() }
    }

    #[test]
    fn more_than_half_of_the_voters_must_serve() {
        for (voters, majority) in
            [("", true), ("a", true), ("a!", false), ("a b!", false), ("a b c!", true), ("a b! c!", false)]
        {
            assert_eq!(quorum(voters).has_majority(), majority, "{voters}");
        }
        assert!(!quorum("a b ? ?").has_majority(), "who was removed elsewhere still counts");
    }

    #[test]
    fn stopping_ends_the_majority_only_for_machines_that_go_on() {
        for (voters, stopped, ends) in [
            ("a b c", "c", false),
            ("a b c", "b c", true),
            ("a b c!", "b", true),
            ("a b", "b", true),
            ("a b c", "a b c", false),
            ("a b c!", "a b", false),
            ("a", "a", false),
            // The majority is already lost, so stopping `b` does not end it.
            ("a b! c!", "b", false),
            ("a b c", "elsewhere", false),
        ] {
            assert_eq!(
                quorum(voters).stopping_ends_it(&names(stopped)),
                ends,
                "{voters}, stopping {stopped}"
            );
        }
    }

    #[test]
    fn who_is_removed_no_longer_counts() {
        for (voters, removed, ends) in [
            ("a b c", "c", false),
            ("a b c", "b c", false),
            ("a b", "b", false),
            ("a b c!", "c", false),
            ("a b c!", "a", true),
            ("a b c!", "a c", false),
            ("a b! c!", "b c", true),
            ("a b! c!", "a b c", false),
            ("a b!", "b", true),
        ] {
            assert_eq!(
                quorum(voters).removing_ends_it(&names(removed)),
                ends,
                "{voters}, removing {removed}"
            );
        }
        assert_eq!(quorum("a b c!").removal_order(&names("a c")), names("c a"));
    }

    #[test]
    fn the_sentence_says_how_many_run_how_many_must_and_what_to_type() {
        let lost = quorum("a b! c!");
        assert_eq!(lost.to_string(), "1 of 3 kv members of cluster `demo` runs, 2 are needed");
        assert_eq!(
            lost.advice(),
            "`rmachine start b c`; if they are lost: `rmachine cluster recover --cluster demo`"
        );
        assert_eq!(quorum("a!").to_string(), "0 of 1 kv members of cluster `demo` run, 1 is needed");
    }
}

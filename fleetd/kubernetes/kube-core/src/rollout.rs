//! Decides when a node's programs switch to a new version, and when they must discard their caches.
//!
//! API servers restart first, one at a time. All other programs follow once every API server has been ready at the new
//! version. No program is therefore ever newer than an API server that it may reach.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::Version;

/// The threshold for detecting a restore. If kv's revision grows by this much between two observations, kv was
/// restored. Ordinary writes cannot cause such an increase, whereas a restore bumps the revision by twice this amount.
const JUMP: i64 = 500_000_000;

/// Checks that kubelets, controllers and schedulers may run `desired`. `api_servers` has the version with which each
/// manager's API server was last ready.
///
/// # Errors
/// Fails if the programs must wait. The message says what they are waiting for.
pub fn check_api_servers(desired: Version, api_servers: &BTreeMap<Ipv4Addr, Version>) -> Result<(), String> {
    match api_servers.iter().find(|(_, version)| **version != desired) {
        Some((address, version)) => {
            Err(format!("the API server at {address} has yet to go from {version} to {desired}"))
        }
        None if api_servers.is_empty() => Err("no API server has been ready yet".into()),
        None => Ok(()),
    }
}

/// A point in the history of kv.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// kv's cluster id.
    pub cluster: u64,
    /// The revision of a linearizable read.
    pub revision: i64,
}

impl Position {
    /// Whether kv was restored or recovered since `earlier`, with or without a revision bump.
    #[must_use]
    pub fn is_restored_since(self, earlier: Self) -> bool {
        self.cluster != earlier.cluster || !(0..JUMP).contains(&(self.revision - earlier.revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_programs_wait_for_every_api_server() {
        let old = Version { minor: 34, patch: 3 };
        let new = Version { minor: 35, patch: 0 };
        let check = |versions: &[Version]| {
            check_api_servers(new, &(1..).map(Ipv4Addr::from_bits).zip(versions.iter().copied()).collect())
        };
        assert!(check(&[]).is_err());
        assert!(check(&[new, old, new]).expect_err("one is old").contains("0.0.0.2"));
        assert_eq!(check(&[new, new]), Ok(()));
    }

    #[test]
    fn a_restore_is_noticed_with_and_without_a_bump() {
        let earlier = Position { cluster: 1, revision: 900 };
        for (cluster, revision, restored) in
            [(1, 900, false), (1, 90_000, false), (1, 899, true), (1, 1_000_000_100, true), (2, 901, true)]
        {
            assert_eq!(Position { cluster, revision }.is_restored_since(earlier), restored, "{revision}");
        }
    }
}

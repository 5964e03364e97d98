//! Shares a resolver's capacity among its clients, so that a few busy ones cannot lock out the others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const PER_CLIENT: usize = 256;
/// The total usage at which the resolver counts as busy. A busy resolver admits only clients whose usage is below
/// [`GUARANTEED`].
const BUSY: usize = 1024;
const GUARANTEED: usize = 12;
/// The limit on the usage of all clients together. Above [`BUSY`], it leaves room for 256 clients to use `GUARANTEED`
/// each, because a node's pod range has 256 addresses.
const TOTAL: usize = BUSY + 256 * GUARANTEED;

/// Counts pending queries, or connections, by the client's address.
#[derive(Clone, Default)]
pub(super) struct Quota {
    usage: Arc<Mutex<Usage>>,
}

#[derive(Default)]
struct Usage {
    total: usize,
    by_client: HashMap<IpAddr, usize>,
}

/// One unit of a client's quota, which is released on drop.
pub(super) struct Permit {
    quota: Quota,
    client: IpAddr,
}

impl Quota {
    pub(super) fn admit(&self, client: IpAddr) -> Option<Permit> {
        let mut usage = self.lock();
        let limit = match usage.total {
            ..BUSY => PER_CLIENT,
            BUSY..TOTAL => GUARANTEED,
            TOTAL.. => return None,
        };
        let own = usage.by_client.entry(client).or_default();
        if *own >= limit {
            return None;
        }
        *own += 1;
        usage.total += 1;
        Some(Permit { quota: self.clone(), client })
    }

    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.quota.lock();
        usage.total -= 1;
        if let Some(own @ 2..) = usage.by_client.remove(&self.client) {
            usage.by_client.insert(self.client, own - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pod_of_a_node_has_a_share_whatever_the_others_take() {
        let quota = Quota::default();
        let take_all = |client: u32| -> Vec<Permit> {
            std::iter::from_fn(|| quota.admit(client.to_be_bytes().into())).collect()
        };
        let permits: Vec<_> = (0..1000).map(take_all).collect();
        assert_eq!(permits[0].len(), PER_CLIENT);
        assert!(permits[..256].iter().all(|own| own.len() >= GUARANTEED));
        assert_eq!(permits.iter().flatten().count(), TOTAL);
        drop(permits);
        assert!(quota.lock().by_client.is_empty());
        assert_eq!(take_all(999).len(), PER_CLIENT);
    }
}

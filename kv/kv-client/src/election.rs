//! Implements locks and elections that are compatible with etcd's recipes. Each contender writes the key
//! `PREFIX/LEASE-IN-HEX`, and the oldest key wins. As with any lease-based lock, the owner may lose it without noticing
//! in time. Use [`Ownership::fence`] as a fencing token, or add [`Ownership::still_ours`] to any transaction that
//! requires ownership.

use std::time::Duration;

use bytes::Bytes;
use kv_api::{
    etcdserverpb::{
        Compare, RangeRequest,
        range_request::{SortOrder, SortTarget},
        response_op::Response,
    },
    mvccpb::KeyValue,
    prefix_end,
};

use crate::{Client, Error, Event, EventType, LeaseKeeper, Result, Txn, WatchOptions, compare, op};

/// Ownership of a lock, or leadership in an election.
#[derive(Debug, Clone)]
pub struct Ownership {
    /// The owner's key.
    pub key: Bytes,
    /// The key's creation revision. It grows with every owner, so it serves as a fencing token.
    pub fence: i64,
}

impl Ownership {
    /// Returns a transaction condition that holds as long as this ownership lasts.
    #[must_use]
    pub fn still_ours(&self) -> Compare {
        compare::created_at(self.key.clone(), self.fence)
    }
}

impl Client {
    /// Waits until we are the leader of the election `name`, and publishes `value` to other clients.
    ///
    /// # Errors
    /// Fails if the lease is lost while waiting, or the cluster refuses.
    pub async fn campaign(
        &self,
        name: &str,
        lease: &LeaseKeeper,
        value: impl Into<Bytes>,
    ) -> Result<Ownership> {
        let ours = self.stand(name, lease.id(), value.into()).await?;
        tokio::select! {
            waited = self.wait_for_older(name, ours.fence) => waited?,
            lost = lease.lost() => return Err(lost),
        }
        // The lease may have run out while we waited.
        match self.get(ours.key.clone()).await? {
            Some(pair) if pair.create_revision == ours.fence => Ok(ours),
            _ => Err(Error::LeaseLost(lease.id())),
        }
    }

    /// Waits until we are the leader of the election `name`, like [`Client::campaign`], but has no lease to renew while
    /// another client leads. It stands for election, with a new lease of `ttl`, only when there is no other contender.
    ///
    /// # Errors
    /// Fails if the cluster does not answer or refuses.
    pub async fn campaign_when_vacant(
        &self,
        name: &str,
        ttl: Duration,
        value: impl Into<Bytes>,
    ) -> Result<(LeaseKeeper, Ownership)> {
        let value = value.into();
        loop {
            self.wait_for_older(name, i64::MAX).await?;
            let lease = self.lease(ttl).await?;
            let ours = self.stand(name, lease.id(), value.clone()).await?;
            if self.leader(name).await?.is_some_and(|pair| pair.key == ours.key) {
                return Ok((lease, ours));
            }
            lease.revoke().await?;
        }
    }

    /// Waits until we hold the lock `name`.
    ///
    /// # Errors
    /// Fails if the lease is lost while waiting, or the cluster refuses.
    pub async fn lock(&self, name: &str, lease: &LeaseKeeper) -> Result<Ownership> {
        self.campaign(name, lease, Bytes::new()).await
    }

    /// Takes the lock if it is free. Returns `None` without waiting if another client holds it.
    pub async fn try_lock(&self, name: &str, lease: &LeaseKeeper) -> Result<Option<Ownership>> {
        let ours = self.stand(name, lease.id(), Bytes::new()).await?;
        match self.leader(name).await? {
            Some(pair) if pair.key == ours.key => Ok(Some(ours)),
            _ => {
                self.resign(&ours).await?;
                Ok(None)
            }
        }
    }

    /// Releases the lock or resigns the leadership.
    pub async fn resign(&self, ours: &Ownership) -> Result<()> {
        self.txn(Txn::new().when([ours.still_ours()]).then([op::delete(ours.key.clone())])).await?;
        Ok(())
    }

    /// Returns the key and value of the current leader of the election `name`.
    pub async fn leader(&self, name: &str) -> Result<Option<KeyValue>> {
        let key = Bytes::from(format!("{name}/"));
        let request = RangeRequest {
            range_end: prefix_end(&key),
            key,
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        };
        Ok(self.range(request).await?.kvs.pop())
    }

    async fn stand(&self, name: &str, lease: i64, value: Bytes) -> Result<Ownership> {
        let key = Bytes::from(format!("{name}/{lease:x}"));
        let txn = Txn::new()
            .when([compare::absent(key.clone())])
            .then([op::put_leased(key.clone(), value, lease)])
            .or_else([op::get(key.clone())]);
        let reply = self.txn(txn).await?;
        let revision = reply.header.unwrap_or_default().revision;
        let standing = reply.responses.into_iter().find_map(|r| match r.response {
            Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
            _ => None,
        });
        let fence =
            if reply.succeeded { revision } else { standing.map_or(revision, |pair| pair.create_revision) };
        Ok(Ownership { key, fence })
    }

    /// Waits until no key under `name` is older than the revision `fence`. Watches only the next older key, so that a resignation
    /// wakes only one waiter.
    async fn wait_for_older(&self, name: &str, fence: i64) -> Result<()> {
        let prefix = Bytes::from(format!("{name}/"));
        loop {
            let request = RangeRequest {
                key: prefix.clone(),
                range_end: prefix_end(&prefix),
                limit: 1,
                max_create_revision: fence - 1,
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Create.into(),
                ..Default::default()
            };
            let older = self.range(request).await?;
            let Some(pair) = older.kvs.first() else { return Ok(()) };
            let (now, mut watch) = self.read_and_watch(WatchOptions::key(pair.key.clone())).await?;
            if now.kvs.first().is_some_and(|now| now.create_revision == pair.create_revision) {
                // A watch that ended, after a compaction or a restore, is a reason to look again too.
                let stays = |event: &Event| event.r#type() == EventType::Put;
                while watch.next().await.is_ok_and(|watched| watched.events.iter().all(stays)) {}
            }
        }
    }
}

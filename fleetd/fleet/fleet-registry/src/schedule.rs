//! Writes the scheduler's unit moves, in transactions that fail if the scheduler is no longer the leader.
//!
//! Moves are batched, and sorted by their target machine so that its agent usually wakes only once. For a thousand
//! machines with ten units each, this puts a third as much load on the store as individual writes would.

use std::time::Duration;

use fleet_unit::UnitName;
use kv_client::pb::{TxnResponse, response_op::Response};
use kv_client::{KeyValue, LeaseKeeper, Ownership, Txn, op};

use crate::registry::json;
use crate::{Assignment, Key, Registry, RegistryError};

/// Operations in one transaction; etcd allows 128.
pub(crate) const OPS_PER_TXN: usize = 120;
/// The maximum size of the unit content in one transaction. Only a single large unit can exceed this limit. etcd allows
/// 1.5 MiB.
const BYTES_PER_TXN: usize = 512 << 10;

/// The scheduler's leadership.
pub struct Lead {
    lease: LeaseKeeper,
    ownership: Ownership,
}

impl Lead {
    /// Returns the fencing token, which grows with every new leader.
    #[must_use]
    pub fn fence(&self) -> i64 {
        self.ownership.fence
    }

    /// The condition for other writes that only the leader may make.
    #[must_use]
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Waits until leadership is lost.
    pub async fn lost(&self) {
        self.lease.lost().await;
    }

    /// Hands the leadership to the next candidate at once.
    pub async fn resign(self) {
        if let Err(error) = self.lease.revoke().await {
            tracing::debug!(%error, "could not resign; the lease will run out");
        }
    }
}

/// One change of the schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The unit that moves.
    pub unit: UnitName,
    /// The machine that the unit leaves.
    pub from: Option<String>,
    /// The machine that the unit is assigned to after the move, and the assignment to write. This can be the unit's
    /// current machine, if only its content or target state changes.
    pub to: Option<(String, Assignment)>,
}

impl Registry {
    /// Waits until this process is the cluster's scheduler. `who` is a display name. Only the leader has a lease
    /// of `ttl`; the others watch its key.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn lead(&self, who: &str, ttl: Duration) -> Result<Lead, RegistryError> {
        let (lease, ownership) = self.client.campaign(&self.keys.scheduler(), ttl, who.to_owned()).await?;
        Ok(Lead { lease, ownership })
    }

    /// Returns the display name of the current leader.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn leader(&self) -> Result<Option<String>, RegistryError> {
        let pair = self.client.leader(&self.keys.scheduler()).await?;
        Ok(pair.as_ref().map(crate::registry::text))
    }

    /// Writes moves in batched transactions. A move is never split across transactions, so a moving unit is never
    /// assigned to two machines. Moves off a machine come first and free its resources. Moves for the same machine are
    /// grouped, so that its agent wakes once.
    ///
    /// # Errors
    /// Returns [`RegistryError::Deposed`] if another scheduler is the leader. No part of the failed transaction is
    /// written.
    pub async fn apply_moves(&self, moves: &[Move], lead: &Lead) -> Result<(), RegistryError> {
        let mut moves: Vec<&Move> = moves.iter().collect();
        moves.sort_by_key(|it| (it.from.is_none(), it.to.as_ref().map(|(machine, _)| machine)));
        let mut ops = Vec::with_capacity(OPS_PER_TXN);
        let mut bytes = 0;
        for change in moves {
            let (of_this, size) = self.ops_of(change);
            let is_full = ops.len() + of_this.len() > OPS_PER_TXN || bytes + size > BYTES_PER_TXN;
            if is_full && !ops.is_empty() {
                self.commit(std::mem::take(&mut ops), lead).await?;
                bytes = 0;
            }
            ops.extend(of_this);
            bytes += size;
        }
        if ops.is_empty() { Ok(()) } else { self.commit(ops, lead).await }
    }

    /// The operations of a move, and about how many bytes they take.
    fn ops_of(&self, change: &Move) -> (Vec<kv_client::pb::RequestOp>, usize) {
        let key = |machine: &str| self.keys.text(&Key::Schedule(machine.to_owned(), change.unit.clone()));
        let mut ops = Vec::with_capacity(2);
        let mut bytes = 0;
        // The store refuses a transaction that names a key twice.
        let stays = change.from.as_deref() == change.to.as_ref().map(|(machine, _)| machine.as_str());
        if !stays && let Some(from) = change.from.as_deref() {
            ops.push(op::delete(key(from)));
        }
        if let Some((to, assignment)) = &change.to {
            let value = json(assignment);
            bytes = value.len();
            ops.push(op::put(key(to), value));
        }
        (ops, bytes)
    }

    async fn commit(&self, ops: Vec<kv_client::pb::RequestOp>, lead: &Lead) -> Result<(), RegistryError> {
        let txn = Txn::new().when([lead.ownership.still_ours()]).then(ops);
        if self.client.txn(txn).await?.succeeded { Ok(()) } else { Err(RegistryError::Deposed) }
    }
}

/// Returns all key-value pairs that the reads in a transaction found.
pub(crate) fn pairs(answer: TxnResponse) -> Vec<KeyValue> {
    answer
        .responses
        .into_iter()
        .filter_map(|response| match response.response {
            Some(Response::ResponseRange(range)) => Some(range.kvs),
            _ => None,
        })
        .flatten()
        .collect()
}

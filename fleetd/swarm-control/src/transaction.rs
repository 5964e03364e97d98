//! Reads and writes on behalf of users, serialisable across all managers.
//!
//! Each write touches one key, the serial, and succeeds only if that key is as the writer's copy has it. So a check
//! made in memory (the name is free, the secret is unused) still holds when the write happens. A read fetches the
//! serial from a quorum and waits until its copy has caught up.

use std::fmt::Display;
use std::time::Duration;

use kv_client::pb::Compare;
use kv_client::{Txn, compare, op};
use swarm_api::ApiError;
use swarm_core::{Change, State};
use swarm_store::keys;

use crate::codec::{self, Write};
use crate::{Control, Result};

const DEADLINE: Duration = Duration::from_secs(20);

impl Control {
    /// Looks at a state that contains every acknowledged request, whichever manager served it.
    pub async fn read<T>(&self, look: impl FnOnce(&State) -> Result<T>) -> Result<T> {
        self.synchronise(keys::SERIAL).await?;
        look(&self.mirror.borrow().state)
    }

    /// Writes what `decide` returns, and calls it again if another manager wrote in between.
    pub(crate) async fn write(
        &self,
        decide: &mut (dyn FnMut(&State) -> Result<Vec<Change>> + Send),
    ) -> Result<()> {
        with_deadline(async {
            loop {
                let turn = self.writing.lock().await;
                self.synchronise(keys::SERIAL).await?;
                let Some(txn) = self.prepare(decide)? else { return Ok(()) };
                if self.client.txn(txn).await.map_err(unavailable)?.succeeded {
                    return Ok(());
                }
                drop(turn);
                tokio::time::sleep(Duration::from_millis(rand::random_range(1..20))).await;
            }
        })
        .await
    }

    /// Waits until the copy contains the latest write of a key.
    pub(crate) async fn synchronise(&self, key: &'static str) -> Result<()> {
        with_deadline(async {
            let pair = self.client.get(key).await.map_err(unavailable)?;
            self.catch_up(pair.map_or(0, |pair| pair.mod_revision)).await;
            Ok(())
        })
        .await
    }

    pub(crate) fn prepare(
        &self,
        decide: &mut dyn FnMut(&State) -> Result<Vec<Change>>,
    ) -> Result<Option<Txn>> {
        let mirror = self.mirror.borrow();
        let changes = decide(&mirror.state)?;
        let txn = Txn::new()
            .when([compare::modified_at(keys::SERIAL, mirror.serial)])
            .when(changes.iter().flat_map(vips_are_free))
            .then(changes.iter().flat_map(codec::writes).map(Write::into_op))
            .then([op::put(keys::SERIAL, "")]);
        Ok((!changes.is_empty()).then_some(txn))
    }
}

/// The leader allocates from the same subnets without touching the serial.
fn vips_are_free(change: &Change) -> Vec<Compare> {
    let Change::Service(_, Some(service)) = change else { return Vec::new() };
    let vips = service.endpoint.virtual_ips.iter();
    vips.filter_map(|vip| {
        Some(compare::absent(codec::endpoint_key(&vip.network_id, vip.addr.split_once('/')?.0)))
    })
    .collect()
}

async fn with_deadline(work: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::time::timeout(DEADLINE, work).await.map_err(unavailable)?
}

pub(crate) fn unavailable(cause: impl Display) -> ApiError {
    let advice = "It's possible that too few managers are online. Make sure more than half of the managers are online.";
    ApiError::rpc(503, "Unavailable", format!("The swarm does not have a leader. {advice} (store: {cause})"))
}

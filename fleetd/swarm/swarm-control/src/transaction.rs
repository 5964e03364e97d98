//! Reads and writes on behalf of users, serialisable across all managers.
//!
//! Each write also changes one shared key, the *serial*. The write succeeds only if the serial in the store still
//! matches the writer's copy of the state. So a check made in memory (the name is free, the secret is unused) still
//! holds when the write happens. A read fetches the serial from a quorum and waits until the manager's copy has caught
//! up.
//!
//! A store that is full accepts only deletions. A removal then deletes the serial instead of writing it.
//!
//! Users write rarely. Machines never touch the serial, and the leader changes it only when it writes the record of a
//! service, a node or a volume.
//!
//! Only the removal of a node takes more than one transaction. It holds that node's lock, `lock/M` below the swarm's
//! root.

use std::fmt::Display;
use std::time::Duration;

use kv_client::pb::Compare;
use kv_client::pb::compare::CompareResult;
use kv_client::{ErrorKind, Txn, compare, op};
use swarm_api::ApiError;
use swarm_core::homes::Homes;
use swarm_core::volumes::DataChange;
use swarm_core::{Change, State};
use swarm_store::{OPS_PER_TXN, keys};
use tokio::time::Instant;

use crate::codec::{self, Write};
use crate::mirror::Mirror;
use crate::{Control, Result};

const DEADLINE: Duration = Duration::from_secs(20);
/// The time limit of a request to a slow store. The store counts as slow rather than unavailable for as long as it has
/// a leader.
const SLOW_DEADLINE: Duration = Duration::from_secs(120);
/// How many calls to the store may time out before a request asks whether the store is slow or unavailable.
const CALLS_PER_PERIOD: u32 = 4;
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
const TOO_SLOW: &str = "The swarm's store has a leader, but did not finish the request in two minutes. The managers \
    may be overloaded. A change may still take effect: check that before you repeat the command.";
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long [`Control::read_unless_leaderless`] waits before each check for a leader. It allows for an election.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The TTL of a node's lock, which is how long the lock can remain after the manager that holds it has failed.
const LOCK_TTL: Duration = Duration::from_secs(10);

/// The message for a full store, with its cause and remedy.
pub const NO_SPACE: &str = "The swarm cannot store changes: a manager's disk is full, or the store is over its quota. \
    \"docker info\" on the managers shows which. Free space there: \"docker service rm\", \"docker volume rm\" and \
    \"docker system prune\" still work.";

type DecideData<'a> = &'a mut (dyn FnMut(&Mirror) -> Result<Vec<DataChange>> + Send);

/// The function that turns a user's request into writes.
enum Decision<'a> {
    State(&'a mut (dyn FnMut(&State) -> Result<Vec<Change>> + Send)),
    Data(DecideData<'a>),
}

impl Control {
    /// Calls `look` with a state that reflects every acknowledged request, whichever manager served it.
    pub async fn read<T>(&self, look: impl FnOnce(&State) -> Result<T>) -> Result<T> {
        self.synchronise(keys::SERIAL).await?;
        look(&self.mirror.borrow().state)
    }

    /// Reads the state like [`Control::read`], but fails early if the store reports that it has no leader. This suits
    /// callers that can continue without the result.
    pub(crate) async fn read_unless_leaderless<T>(
        &self,
        look: impl FnOnce(&State) -> Result<T>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            outcome = self.read(look) => outcome,
            () = self.until_store_reports_no_leader() => Err(unavailable("no leader")),
        }
    }

    /// Waits until the store reports that it has no leader. This queries the manager's own store member (the first
    /// endpoint) directly, because the client may have switched to a member that is unreachable.
    async fn until_store_reports_no_leader(&self) {
        let own_member = self.client.pinned(0);
        loop {
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
            if own_member.status().await.is_ok_and(|status| status.leader == 0) {
                return;
            }
        }
    }

    /// Reads the state like [`Control::read`], and the replicas' homes at the same revision. A home records which node
    /// has a replica's volumes.
    pub(crate) async fn read_with_homes<T>(
        &self,
        look: impl FnOnce(&State, &Homes) -> Result<T>,
    ) -> Result<T> {
        self.synchronise(keys::SERIAL).await?;
        let mirror = self.mirror.borrow();
        look(&mirror.state, &mirror.homes)
    }

    /// Writes the changes that `decide` returns. If another manager has written in the meantime, calls `decide` again.
    pub(crate) async fn write(
        &self,
        decide: &mut (dyn FnMut(&State) -> Result<Vec<Change>> + Send),
    ) -> Result<()> {
        self.write_either(Decision::State(decide)).await
    }

    /// Writes the changes to the records about data that `decide` returns, like [`Control::write`].
    pub(crate) async fn write_data(&self, decide: DecideData<'_>) -> Result<()> {
        self.write_either(Decision::Data(decide)).await
    }

    async fn write_either(&self, mut decision: Decision<'_>) -> Result<()> {
        self.with_deadline(async {
            loop {
                let turn = self.writing.lock().await;
                self.synchronise(keys::SERIAL).await?;
                let mark = rand::random::<u64>().to_string();
                let txn = match &mut decision {
                    Decision::State(decide) => self.prepare(decide, &mark)?,
                    Decision::Data(decide) => self.prepare_data(decide, &mark)?,
                };
                let Some(txn) = txn else { return Ok(()) };
                let succeeded = match (self.commit(txn, &mark).await, &mut decision) {
                    (Err(error), Decision::State(decide)) if error.kind() == Some(ErrorKind::NoSpace) => {
                        self.delete(decide).await?
                    }
                    (outcome, _) => outcome.map_err(store_error)?,
                };
                if succeeded {
                    return Ok(());
                }
                drop(turn);
                tokio::time::sleep(Duration::from_millis(rand::random_range(1..20))).await;
            }
        })
        .await
    }

    /// Runs a transaction that writes the random value `mark` to the serial key. Returns whether its conditions held.
    ///
    /// If no response arrives, the transaction is sent again, which is safe because it can succeed only once. If its
    /// conditions then fail, the serial key is read: the value `mark` shows that an earlier attempt has succeeded.
    async fn commit(&self, txn: Txn, mark: &str) -> kv_client::Result<bool> {
        let unanswered = match self.client.txn(txn.clone()).await {
            Err(error) if is_unanswered(&error) => error,
            response => return Ok(response?.succeeded),
        };
        if until_answered(|| self.client.txn(txn.clone())).await?.succeeded {
            return Ok(true);
        }
        let serial = until_answered(|| self.client.get(keys::SERIAL)).await?;
        // If another manager has written since, the outcome of this transaction stays unknown.
        if serial.is_some_and(|pair| pair.value == mark) { Ok(true) } else { Err(unanswered) }
    }

    /// Runs `work` while holding the lock of `machine`, so that no other request removes or promotes that machine
    /// meanwhile.
    pub(crate) async fn with_node_locked(
        &self,
        machine: &str,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let locking = async {
            let lease = self.client.lease(LOCK_TTL).await?;
            self.client.lock(&format!("{}lock/{machine}", keys::ROOT), &lease).await.map(|_| lease)
        };
        let lease = match tokio::time::timeout(DEADLINE, locking).await.map_err(unavailable)? {
            // A full store cannot grant the lock. It cannot record a promotion either, so continue without the lock.
            Err(error) if error.kind() == Some(ErrorKind::NoSpace) => return work.await,
            lease => lease.map_err(store_error)?,
        };
        let outcome = work.await;
        // If revoking fails, the lease expires by itself.
        let _ = tokio::time::timeout(DEADLINE / 10, lease.revoke()).await;
        outcome
    }

    /// Applies a change while the store is full. The change must consist of deletions. Returns false if another manager
    /// has written in the meantime.
    ///
    /// When a service is removed, this function also deletes its tasks' assignments, because the leader cannot write to
    /// a full store. The machines then remove the tasks' containers.
    async fn delete(&self, decide: &mut (dyn FnMut(&State) -> Result<Vec<Change>> + Send)) -> Result<bool> {
        let (changes, serial, assignments) = {
            let mirror = self.mirror.borrow();
            let changes = decide(&mirror.state)?;
            let tasks = mirror.state.tasks.values();
            let tasks =
                tasks.filter(|task| changes.contains(&Change::Service(task.service_id.clone(), None)));
            let assignments: Vec<_> = tasks
                .filter_map(|task| Some(op::delete(keys::assignment(task.machine.as_ref()?, &task.id))))
                .collect();
            (changes, mirror.serial, assignments)
        };
        let writes: Vec<_> = changes.iter().flat_map(codec::writes).collect();
        if !writes.iter().all(Write::is_deletion) {
            return Err(no_space());
        }
        let txn = Txn::new()
            .when([compare::modified_at(keys::SERIAL, serial)])
            .then(writes.into_iter().map(Write::into_op))
            .then([op::delete(keys::SERIAL)]);
        let response = self.client.txn(txn).await.map_err(store_error)?;
        if response.succeeded {
            for chunk in assignments.chunks(OPS_PER_TXN) {
                self.client.txn(Txn::new().then(chunk.to_vec())).await.map_err(store_error)?;
            }
            // The serial key is deleted, so the next read would not wait for this change. Wait for the change here
            // instead.
            let revision = response.header.unwrap_or_default().revision;
            let _ = tokio::time::timeout(DEADLINE / 10, self.catch_up(revision)).await;
        }
        Ok(response.succeeded)
    }

    /// Waits until this manager's copy of the state contains the latest write to `key`.
    pub(crate) async fn synchronise(&self, key: &'static str) -> Result<()> {
        self.with_deadline(async {
            let pair = until_answered(|| self.client.get(key)).await.map_err(store_error)?;
            self.catch_up(pair.map_or(0, |pair| pair.mod_revision)).await;
            Ok(())
        })
        .await
    }

    async fn with_deadline(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        tokio::select! {
            biased;
            outcome = work => outcome,
            error = self.wait_while_store_has_leader() => Err(error),
        }
    }

    /// Waits until a request should time out, and returns the error for that request. It waits for one period, which
    /// grows with the swarm's timeouts, and for further periods while the store has a leader, up to [`SLOW_DEADLINE`].
    /// The leader is looked for in the second half of each period, so that an election that began together with the
    /// request has time to finish.
    async fn wait_while_store_has_leader(&self) -> ApiError {
        let end = Instant::now() + SLOW_DEADLINE;
        loop {
            let period = self
                .client
                .request_timeout()
                .saturating_mul(CALLS_PER_PERIOD)
                .clamp(DEADLINE, SLOW_DEADLINE / 2);
            let deadline = Instant::now() + period;
            let check = async {
                tokio::time::sleep(period / 2).await;
                let leader = tokio::time::timeout_at(deadline, self.until_store_has_leader()).await;
                tokio::time::sleep_until(deadline).await;
                leader.is_ok()
            };
            match tokio::time::timeout_at(end, check).await {
                Ok(true) => {}
                Ok(false) => return unavailable("deadline has elapsed"),
                Err(_) => return ApiError::rpc(503, "Unavailable", TOO_SLOW),
            }
        }
    }

    async fn until_store_has_leader(&self) {
        while !self.client.status().await.is_ok_and(|status| status.leader != 0) {
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Builds the transaction for a user's changes. `mark` becomes the value of the serial.
    pub(crate) fn prepare(
        &self,
        decide: &mut dyn FnMut(&State) -> Result<Vec<Change>>,
        mark: &str,
    ) -> Result<Option<Txn>> {
        let mirror = self.mirror.borrow();
        let changes = decide(&mirror.state)?;
        let txn = Txn::new()
            .when([compare::modified_at(keys::SERIAL, mirror.serial)])
            .when(changes.iter().flat_map(vips_are_free))
            .when(changes.iter().filter_map(|change| has_no_new_endpoint(change, mirror.revision)))
            .then(changes.iter().flat_map(codec::writes).map(Write::into_op))
            .then([op::put(keys::SERIAL, mark.to_owned())]);
        Ok((!changes.is_empty()).then_some(txn))
    }

    fn prepare_data(&self, decide: DecideData<'_>, mark: &str) -> Result<Option<Txn>> {
        let mirror = self.mirror.borrow();
        let changes = decide(&mirror)?;
        let txn = Txn::new()
            .when([compare::modified_at(keys::SERIAL, mirror.serial)])
            .then(changes.iter().filter_map(codec::data_write).map(Write::into_op))
            .then([op::put(keys::SERIAL, mark.to_owned())]);
        Ok((!changes.is_empty()).then_some(txn))
    }
}

/// Returns the transaction conditions which check that a change's virtual IPs are still free. Checking the serial key
/// is not enough, because the leader allocates from the same subnets without changing that key.
fn vips_are_free(change: &Change) -> Vec<Compare> {
    let Change::Service(_, Some(service)) = change else { return Vec::new() };
    let vips = service.endpoint.virtual_ips.iter();
    vips.filter_map(|vip| {
        Some(compare::absent(codec::endpoint_key(&vip.network_id, vip.addr.split_once('/')?.0)))
    })
    .collect()
}

/// Returns the transaction condition which checks that a network has gained no endpoint since `revision`. The leader
/// may have attached a container to a network that looks unused in our copy of the state.
fn has_no_new_endpoint(change: &Change, revision: i64) -> Option<Compare> {
    let Change::Network(id, None) = change else { return None };
    let prefix = codec::endpoint_key(id, "");
    let range_end = kv_client::prefix_end(prefix.as_bytes());
    Some(Compare {
        result: CompareResult::Less.into(),
        range_end,
        ..compare::created_at(prefix, revision + 1)
    })
}

/// Repeats a call for as long as the store is slow. If the store is still electing a leader, the call is repeated only
/// once. The caller sets the deadline.
async fn until_answered<T, F: Future<Output = kv_client::Result<T>>>(
    call: impl Fn() -> F,
) -> kv_client::Result<T> {
    let mut was_leaderless = false;
    loop {
        match call().await {
            Err(error @ kv_client::Error::NoEndpoint { .. }) if was_leaderless => return Err(error),
            Err(error) if is_unanswered(&error) => {
                was_leaderless |= matches!(error, kv_client::Error::NoEndpoint { .. });
            }
            outcome => return outcome,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn is_unanswered(error: &kv_client::Error) -> bool {
    use ErrorKind::{Timeout, TimeoutDueToConnectionLost, TimeoutDueToLeaderFail};
    // A connection that is lost, for example to a late keep-alive, has the same code as a timeout.
    matches!(error, kv_client::Error::Status(status) if status.code() == Timeout.code())
        || matches!(error, kv_client::Error::Timeout(_) | kv_client::Error::NoEndpoint { .. })
        || matches!(error.kind(), Some(Timeout | TimeoutDueToConnectionLost | TimeoutDueToLeaderFail))
}

pub(crate) fn store_error(error: kv_client::Error) -> ApiError {
    match error.kind() {
        Some(ErrorKind::NoSpace) => no_space(),
        Some(ErrorKind::RequestTooLarge | ErrorKind::PermissionDenied) => {
            ApiError::rpc(500, "Internal", format!("the swarm's store refused the request: {error}"))
        }
        _ => unavailable(error),
    }
}

fn no_space() -> ApiError {
    ApiError::rpc(503, "ResourceExhausted", NO_SPACE)
}

fn unavailable(cause: impl Display) -> ApiError {
    let advice = "It's possible that too few managers are online. Make sure more than half of the managers are online.";
    ApiError::rpc(503, "Unavailable", format!("The swarm does not have a leader. {advice} (store: {cause})"))
}

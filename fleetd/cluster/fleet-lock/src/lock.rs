//! Taking and releasing the restart lock. Each step can be repeated, on any server.

use std::collections::BTreeSet;

use hostos_api::update::LockClient;
use kv_client::Txn;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::restart::Restart;
use crate::stored::Stored;
use crate::{Coordinator, Slots, kubernetes, quorum};

/// The seconds after which a machine that has not come back from its restart no longer holds up the others.
const LOST_AFTER: u64 = 86_400;

/// A semaphore, in the format that airlock stores.
#[derive(Serialize, Deserialize)]
struct Semaphore {
    total_slots: usize,
    #[serde(default)]
    holders: BTreeSet<String>,
}

impl Default for Semaphore {
    fn default() -> Self {
        Self { total_slots: 1, holders: BTreeSet::new() }
    }
}

/// The semaphore of one group, and the ongoing restarts of all groups. Both are changed in one transaction. Otherwise
/// two groups could each restart a store member at the same time, each assuming that the other group's member stays up
/// to keep the quorum.
struct Lock {
    semaphore: Stored<Semaphore>,
    restarts: Stored<Vec<Restart>>,
}

impl Lock {
    fn restart_of(&mut self, client: &LockClient) -> Option<&mut Restart> {
        self.restarts.value.iter_mut().find(|restart| restart.holder.client == *client)
    }

    /// Checks that a slot is free for `id`. The slot of the holder `lost` counts as free.
    fn check_free(&self, id: &str, lost: Option<&str>) -> Result<(), Error> {
        let Semaphore { total_slots, holders } = &self.semaphore.value;
        let taken = holders.iter().filter(|holder| Some(holder.as_str()) != lost).count();
        let name = |id: &String| {
            let known = self.restarts.value.iter().find(|restart| restart.holder.client.id == *id);
            known.map_or(id, |restart| &restart.holder.name).clone()
        };
        match *total_slots {
            slots if holders.contains(id) || taken < slots => Ok(()),
            0 => Err(Error::Paused),
            _ => Err(Error::Held(holders.iter().map(name).collect::<Vec<_>>().join(", "))),
        }
    }
}

impl Coordinator<'_> {
    /// Handles a request to take the lock. Succeeds only when the client may restart.
    pub(crate) async fn pre_reboot(&self, client: &LockClient) -> Result<(), Error> {
        self.release_removed().await?;
        let mut lock = self.read(&client.group).await?;
        lock.check_free(&client.id, self.lost_holder(&lock).await?)?;
        let cluster = self.registry.snapshot().await?;
        let slots = self.slots()?;
        // Reset a start time that is in the future. It came from a clock that is ahead of ours, and would lengthen the
        // wait.
        let ahead = lock.restart_of(client).filter(|restart| restart.holder.since > self.now);
        let was_ahead = ahead.map(|restart| restart.holder.since = self.now).is_some();
        let known = lock.restart_of(client).cloned();
        let restart = known.clone().unwrap_or_else(|| Restart::new(client, &cluster, slots, self.now));
        // Check the quorum on every request, because another member may fail while this machine drains.
        if let Some(address) = &restart.address {
            let restarting: Vec<&str> =
                lock.restarts.value.iter().filter_map(|other| other.address.as_deref()).collect();
            quorum::check(self.registry.client(), address, &restarting, self.key("two-managers")).await?;
        }
        // This has no time limit, since a large volume may take hours to catch up.
        if let Some(volume) = slots.last_copy_on(&client.id) {
            return Err(Error::LastCopy(volume.clone()));
        }
        if lock.semaphore.value.holders.insert(client.id.clone()) || known.is_none() || was_ahead {
            lock.restarts.value.extend(known.is_none().then(|| restart.clone()));
            self.write(&lock).await?;
        }
        if restart.drains && !cluster.draining.contains(&client.id) {
            self.registry.set_draining(&client.id, true).await?;
        }
        if let Some(unit) = restart.moving_unit(&cluster, self.now) {
            return Err(Error::Draining(unit.clone()));
        }
        if let Some(task) = restart.moving_task(slots, self.now) {
            return Err(Error::Draining(task));
        }
        let has_pods = restart.waits_for_drain(self.now)
            && kubernetes::is_drained(self.registry.client(), &client.id).await? == Some(false);
        if has_pods { Err(Error::Draining("a pod of Kubernetes".into())) } else { Ok(()) }
    }

    /// Returns a machine that took the lock long ago, and is down. It keeps its lock, so that its tasks still wait for
    /// it. Only one is returned, so a release that breaks machines stops at the second.
    async fn lost_holder<'a>(&self, lock: &'a Lock) -> Result<Option<&'a str>, Error> {
        for Restart { holder, address, .. } in &lock.restarts.value {
            let is_overdue = address.is_some() && self.now.saturating_sub(holder.since) >= LOST_AFTER;
            if is_overdue && !self.registry.is_alive(&holder.client.id).await? {
                return Ok(Some(&holder.client.id));
            }
        }
        Ok(None)
    }

    /// Handles a request to release the lock. Succeeds only when the client no longer holds a lock.
    pub(crate) async fn steady_state(&self, client: &LockClient) -> Result<(), Error> {
        let mut lock = self.read(&client.group).await?;
        if let Some(restart) = lock.restart_of(client) {
            self.end_drain(restart).await?;
            let unit = restart.missing_unit(&self.registry.snapshot().await?, self.now).cloned();
            let task = restart.missing_task(self.slots()?, self.now);
            let lacks_node = restart.drains
                && restart.waits_for_return(self.now)
                && kubernetes::is_drained(self.registry.client(), &client.id).await? == Some(true);
            if let Some(unit) = unit.or(task).or_else(|| lacks_node.then(|| "its Kubernetes node".into())) {
                if restart.returned.is_none_or(|returned| returned > self.now) {
                    restart.returned = Some(self.now);
                    self.write(&lock).await?;
                }
                return Err(Error::Resuming(unit));
            }
        }
        self.release(lock, client).await
    }

    /// Releases the locks of the client with this id or name, without waiting for that client to come back.
    pub(crate) async fn unlock(&self, name: &str) -> Result<(), Error> {
        let mut restarts = self.restarts().await?.value;
        restarts.retain(|restart| restart.holder.name == name || restart.holder.client.id == name);
        if restarts.is_empty() {
            return Err(Error::NotHeld(name.to_owned()));
        }
        for restart in restarts {
            self.abandon(&restart).await?;
        }
        Ok(())
    }

    /// Releases the locks of machines that were removed from the cluster, since they will never do so themselves.
    pub(crate) async fn release_removed(&self) -> Result<(), Error> {
        for restart in self.restarts().await?.value {
            if restart.address.is_some() && self.registry.is_removed(&restart.holder.client.id).await? {
                self.abandon(&restart).await?;
            }
        }
        Ok(())
    }

    async fn abandon(&self, restart: &Restart) -> Result<(), Error> {
        let client = &restart.holder.client;
        self.end_drain(restart).await?;
        self.release(self.read(&client.group).await?, client).await
    }

    async fn end_drain(&self, restart: &Restart) -> Result<(), Error> {
        if restart.drains {
            self.registry.set_draining(&restart.holder.client.id, false).await?;
        }
        Ok(())
    }

    async fn release(&self, mut lock: Lock, client: &LockClient) -> Result<(), Error> {
        if lock.semaphore.value.holders.remove(&client.id) || lock.restart_of(client).is_some() {
            lock.restarts.value.retain(|restart| restart.holder.client != *client);
            self.write(&lock).await?;
        }
        Ok(())
    }

    pub(crate) async fn restarts(&self) -> Result<Stored<Vec<Restart>>, Error> {
        Stored::read(self.registry.client(), self.key("restarts")).await
    }

    pub(crate) fn slots(&self) -> Result<&Slots, Error> {
        self.slots.as_ref().ok_or(Error::Unhealthy("this manager has not read the swarm's tasks yet"))
    }

    async fn read(&self, group: &str) -> Result<Lock, Error> {
        let key = format!("com.coreos.airlock/groups/{group}/v1/semaphore");
        Ok(Lock {
            semaphore: Stored::read(self.registry.client(), key).await?,
            restarts: self.restarts().await?,
        })
    }

    async fn write(&self, lock: &Lock) -> Result<(), Error> {
        let txn = lock.restarts.write_in(lock.semaphore.write_in(Txn::new()));
        if self.registry.client().txn(txn).await?.succeeded { Ok(()) } else { Err(Error::Contended) }
    }
}

//! The manager's copy of the swarm's state, kept up to date by a watch.

use std::collections::BTreeMap;

use swarm_core::homes::Homes;
use swarm_core::placement::{Holder, Ledger, Reservations};
use swarm_core::volumes::Catalog;
use swarm_core::{Change, State};
use swarm_store::{Batch, Entry, Feed, keys};

use crate::public_keys::PublicKeys;
use crate::{Control, codec, events};

#[derive(Default)]
pub(crate) struct Mirror {
    pub(crate) state: State,
    pub(crate) homes: Homes,
    pub(crate) catalog: Catalog,
    /// The state contains every write up to this revision; 0 until it is loaded.
    pub(crate) revision: i64,
    /// The revision of the key [`keys::SERIAL`] in this copy of the state, or 0 if the key does not exist. Every write
    /// by a user changes that key.
    pub(crate) serial: i64,
    /// What machines report as wrong with themselves.
    pub(crate) problems: BTreeMap<String, String>,
    /// What machines report as reserved by plain containers.
    containers: Reservations,
    pub(crate) public_keys: PublicKeys,
}

impl Mirror {
    /// Returns a ledger that contains the reservations of plain containers.
    pub(crate) fn ledger(&self) -> Ledger<'_> {
        Ledger::default().with(Holder::Containers, &self.containers)
    }
}

/// Returns the machine that wrote `entry`, if the entry is that machine's record called `name`.
fn author<'a>(entry: &'a Entry, name: &str) -> Option<&'a str> {
    let (machine, record) = entry.key.strip_prefix("machine/")?.split_once('/')?;
    (record == name && !codec::is_oversized(entry)).then_some(machine)
}

impl Control {
    /// Keeps the copy of the state up to date. Never returns.
    pub async fn follow(&self) {
        let mut feed = Feed::new(self.client.clone(), keys::STATE);
        loop {
            let batch = feed.next().await;
            self.mirror.send_modify(|mirror| self.absorb(mirror, &batch));
        }
    }

    fn absorb(&self, mirror: &mut Mirror, batch: &Batch) {
        if batch.is_snapshot {
            *mirror = Mirror::default();
        }
        for entry in &batch.entries {
            if keys::SERIAL.strip_prefix(keys::STATE) == Some(&entry.key) {
                mirror.serial = if entry.value.is_some() { entry.revision } else { 0 };
            }
            if let Some(machine) = author(entry, "containers") {
                entry.apply_to(&mut mirror.containers, machine);
            }
            if let Some(machine) = author(entry, "problem") {
                entry.apply_to(&mut mirror.problems, machine);
                self.nodes_changed.send_replace(());
            }
            codec::absorb_data(entry, &mut mirror.homes, &mut mirror.catalog);
            mirror.public_keys.absorb(entry);
            let Some(change) = codec::change(entry) else { continue };
            if !batch.is_snapshot
                && let Some(event) = events::of(&mirror.state, &change)
            {
                self.events.send_modify(|log| log.push(event));
            }
            if matches!(change, Change::Node(..) | Change::Health(..) | Change::Presence(..)) {
                self.nodes_changed.send_replace(());
            }
            mirror.state.apply(change, entry.revision.unsigned_abs());
        }
        mirror.revision = mirror.revision.max(batch.revision);
    }

    /// Waits until the copy of the state is loaded and has reached `revision`. This must be a revision at which a key
    /// below [`keys::STATE`] was written. The caller sets the deadline.
    pub(crate) async fn catch_up(&self, revision: i64) {
        // `self` holds the sender, so the channel cannot close.
        let _ = self.mirror.subscribe().wait_for(|mirror| mirror.revision >= revision.max(1)).await;
    }
}

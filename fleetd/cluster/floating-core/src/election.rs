//! One manager's part in the election for one address.
//!
//! Every manager broadcasts beacons. When the holder's beacons are late, the other managers probe the address by ARP,
//! and the fittest manager takes it only if nothing answers. The holder's kernel answers even while its daemon is slow,
//! so high load never moves an address. The probe also keeps a manager from taking an address that another host uses.
//! Time is counted in ticks, so a stalled manager does not mistake its own stall for a peer's silence.
//!
//! Each claim has a higher term than any that the manager has seen. If two managers hold the address, the one with the
//! lower term releases it. A planned move works the same way, so both machines have the address for one tick and it is
//! never unassigned.
//!
//! No majority is needed, because even the last remaining machine can serve. A manager counts as cut off when it hears
//! neither a beacon nor a *witness*, which is the router or another manager's kernel.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::frame::Mac;

/// The pause between two calls of [`Election::tick`], and the unit of the counts below.
pub const TICK: Duration = Duration::from_millis(250);
/// The time after which the kernel removes an address that was not renewed. A daemon that has stalled for this long has
/// therefore lost the address, and starts a new election.
pub const LIFETIME: Duration = Duration::from_secs(10);

const HOLDER_INTERVAL: u64 = 2;
const STANDBY_INTERVAL: u64 = 4;
/// The number of ticks that a manager waits for a sign of the holder before it probes the address. A manager that has
/// heard no peer or witness for this many ticks also probes the witnesses.
const LATE: u64 = 5;
/// The number of ticks without a sign of the holder after which the fittest manager claims the address.
const VACANT: u64 = 10;
/// The additional ticks that a manager waits before claiming the address, for each candidate that ranks above it.
const STAGGER: u64 = 2;
/// The number of confirmations that a manager needs before it may claim a vacant address. A confirmation is a tick in
/// which the manager hears other hosts, but gets no answer to its probes for the address. Hearing other hosts shows
/// that the manager's own link works.
const CONFIRMATIONS: u64 = 3;
/// The number of silent ticks after which a peer is left out of the ranking.
const ABSENT: u64 = 8;
const CUT_OFF: u64 = 20;
/// How long a holder that must give the address up waits for a successor.
const HANDOVER: u64 = 8;
/// The number of ticks for which a manager's fitness must be stable before it takes over from an unhealthy holder.
/// After a problem that all managers shared, they recover at different times, and without this delay the first to
/// recover would take the address.
const SETTLED: u64 = 40;
/// The ticks between repeated announcements, for neighbours that missed the first ones.
const ANNOUNCE_INTERVAL: u64 = 20;
const FIRST_ANNOUNCEMENTS: u64 = 4;
/// How long peers and other hosts are remembered; longer than [`LIFETIME`].
const MEMORY: u64 = 60;
const MAX_PEERS: usize = 64;

/// How suitable a manager is to hold the address, ordered from worst to best. The address does not move between equally
/// fit managers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Fitness {
    /// The manager is stopping, removed or cut off, and holds no address.
    Unable = 0,
    /// The manager has a problem, and holds the address only as a last resort. It stays eligible so that a problem
    /// shared by all managers does not take the services off the network.
    Unhealthy = 1,
    /// The manager is about to restart.
    Drained = 2,
    /// Nothing is wrong.
    Ready = 3,
}

/// What a manager broadcasts about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beacon {
    pub(crate) fitness: Fitness,
    pub(crate) holds: bool,
    /// The term of the manager's claim, or else the highest term that it has seen.
    pub(crate) term: u64,
}

/// A frame received from another host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Heard {
    /// A manager's beacon.
    Beacon(Mac, Beacon),
    /// An ARP packet from a host that has the address.
    InUse(Mac),
    /// An ARP packet from a witness.
    Witness,
}

/// A message to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Message {
    /// This manager's beacon.
    Beacon(Beacon),
    /// An ARP probe for the floating address.
    Probe,
    /// An ARP request to each witness.
    CallWitnesses,
    /// Gratuitous ARP, which points the neighbours to this machine.
    Announce,
}

#[derive(Debug)]
struct Peer {
    beacon: Beacon,
    heard_at: u64,
}

/// The state of one manager. Times are numbers of ticks.
#[derive(Debug)]
pub struct Election {
    mac: Mac,
    now: u64,
    own: Beacon,
    fitness_since: u64,
    peers: BTreeMap<Mac, Peer>,
    /// When another host last had the address.
    in_use_at: u64,
    /// When any peer or witness was last heard.
    contact_at: u64,
    confirmations: u64,
    /// The number of consecutive ticks for which this manager has had a reason to take over from the current holder.
    relieving: u64,
    announcing_since: u64,
    /// The last non-manager host that was heard using the address, with the tick at which that happened.
    other_host: Option<(Mac, u64)>,
}

impl Election {
    /// Starts an election. `holds` is true if the kernel still has the address from the previous daemon.
    #[must_use]
    pub fn new(mac: Mac, holds: bool) -> Self {
        Self {
            mac,
            now: 0,
            own: Beacon { fitness: Fitness::Unable, holds, term: 0 },
            fitness_since: 0,
            peers: BTreeMap::new(),
            in_use_at: 0,
            contact_at: 0,
            confirmations: 0,
            relieving: 0,
            announcing_since: 0,
            other_host: None,
        }
    }

    /// Returns whether this machine should currently hold the address.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.own.holds
    }

    /// Whether neither a peer nor a witness is heard.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.now - self.contact_at >= CUT_OFF
    }

    /// Whether another manager could take the address.
    #[must_use]
    pub fn has_successor(&self) -> bool {
        self.present().any(|(_, beacon)| beacon.fitness != Fitness::Unable)
    }

    /// Returns the MAC address of a host that uses the address without taking part in the election.
    #[must_use]
    pub fn other_host(&self) -> Option<Mac> {
        let (mac, heard_at) = self.other_host?;
        (self.now - heard_at < MEMORY && !self.peers.contains_key(&mac)).then_some(mac)
    }

    /// Records a received frame. Pass all pending frames before each tick.
    pub fn hear(&mut self, heard: Heard) {
        self.contact_at = self.now;
        match heard {
            Heard::Beacon(mac, beacon) => self.hear_beacon(mac, beacon),
            Heard::InUse(mac) => {
                self.in_use_at = self.now;
                if !self.peers.contains_key(&mac) {
                    self.other_host = Some((mac, self.now));
                }
            }
            Heard::Witness => {}
        }
    }

    fn hear_beacon(&mut self, mac: Mac, beacon: Beacon) {
        // A peer that returns may have held the address in its part of the network.
        if beacon.holds || !self.present().any(|(known, _)| known == mac) {
            self.announcing_since = self.now;
        }
        if beacon.holds {
            self.in_use_at = self.now;
            self.own.holds &= (self.own.term, self.mac) > (beacon.term, mac);
        }
        if !self.own.holds {
            self.own.term = self.own.term.max(beacon.term);
        }
        if self.peers.len() < MAX_PEERS || self.peers.contains_key(&mac) {
            self.peers.insert(mac, Peer { beacon, heard_at: self.now });
        }
    }

    /// Advances the election by one tick, and returns the messages to send. Before sending them, the caller must add or
    /// remove the address according to [`Election::holds`]. With `is_only_manager`, the manager never counts as cut
    /// off.
    pub fn tick(&mut self, fitness: Fitness, is_only_manager: bool) -> Vec<Message> {
        let before = self.own;
        if is_only_manager {
            self.contact_at = self.now;
        }
        self.now += 1;
        self.peers.retain(|_, peer| self.now - peer.heard_at < MEMORY);
        self.own.fitness = if self.is_cut_off() { Fitness::Unable } else { fitness };
        if self.own.fitness != before.fitness {
            self.fitness_since = self.now;
        }
        if self.own.holds || self.own.fitness == Fitness::Unable {
            self.in_use_at = self.now;
        }
        self.count();
        if self.own.fitness == Fitness::Unable {
            self.own.holds &= !self.is_cut_off() && self.now - self.fitness_since < HANDOVER;
        } else if !self.own.holds && self.has_turn() {
            self.own.holds = true;
            self.own.term = self.own.term.saturating_add(1);
            self.announcing_since = self.now;
            self.other_host = None;
        }
        self.messages(self.own != before)
    }

    fn count(&mut self) {
        if self.now - self.in_use_at <= LATE {
            self.confirmations = 0;
        } else if self.now - self.contact_at == 1 {
            self.confirmations += 1;
        }
        self.relieving = if self.should_relieve() { self.relieving + 1 } else { 0 };
    }

    fn should_relieve(&self) -> bool {
        let holders = self.present().filter(|(_, beacon)| beacon.holds);
        let Some(fitness) = holders.map(|(_, beacon)| beacon.fitness).max() else { return false };
        let is_settled = self.now - self.fitness_since >= SETTLED;
        fitness < self.own.fitness && (fitness != Fitness::Unhealthy || is_settled)
    }

    fn has_turn(&self) -> bool {
        let standbys = self.present().filter(|(_, beacon)| !beacon.holds);
        let rank =
            standbys.filter(|(mac, beacon)| (beacon.fitness, *mac) > (self.own.fitness, self.mac)).count();
        let delay = rank as u64 * STAGGER;
        let is_vacant = self.now - self.in_use_at >= VACANT + delay && self.confirmations >= CONFIRMATIONS;
        is_vacant || self.relieving > delay
    }

    fn messages(&self, has_changed: bool) -> Vec<Message> {
        let is_searching = !self.own.holds && self.now - self.in_use_at >= LATE;
        let interval = if self.own.holds { HOLDER_INTERVAL } else { STANDBY_INTERVAL };
        let is_due = self.now.is_multiple_of(interval);
        let announcing = self.now - self.announcing_since;
        let announces = self.own.holds
            && (announcing < FIRST_ANNOUNCEMENTS || announcing.is_multiple_of(ANNOUNCE_INTERVAL));
        let mut messages = Vec::new();
        if has_changed || is_searching || is_due {
            messages.push(Message::Beacon(self.own));
        }
        if announces {
            messages.push(Message::Announce);
        }
        // The holder probes too, to detect another host that has acquired the address in the meantime.
        if is_searching || announces {
            messages.push(Message::Probe);
        }
        if is_searching || (is_due && self.now - self.contact_at > LATE) {
            messages.push(Message::CallWitnesses);
        }
        messages
    }

    fn present(&self) -> impl Iterator<Item = (Mac, Beacon)> {
        let present = self.peers.iter().filter(|(_, peer)| self.now - peer.heard_at < ABSENT);
        present.map(|(mac, peer)| (*mac, peer.beacon))
    }
}

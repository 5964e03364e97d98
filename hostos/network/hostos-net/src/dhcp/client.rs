//! The state machine of a DHCPv4 client. It does no I/O: it takes received packets and the current time, and returns
//! the packets to send.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::LeaseLostError;
use super::message::{Kind, Message, Request};
use crate::backoff::{Backoff, Pace};
use crate::lease::Grant;
use crate::lifetime::Lifetime;

/// How long the client tries to get its previous address confirmed. A limit is needed because a server that does not
/// know the address may stay silent.
const CONFIRMATION: Duration = Duration::from_secs(2);
/// How long the client keeps requesting an offered address.
const SELECTION: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outgoing {
    pub(crate) packet: Vec<u8>,
    pub(crate) from: Ipv4Addr,
    pub(crate) to: Ipv4Addr,
}

#[derive(Debug)]
pub(crate) enum Output {
    Send(Outgoing),
    Granted(Grant),
    Lost(Ipv4Addr, LeaseLostError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Disconnected,
    /// The client is asking whether its last address is valid on this network.
    Confirming {
        address: Ipv4Addr,
        until: Instant,
    },
    /// The client is looking for a server. Meanwhile it keeps any earlier lease that no server has confirmed or refused
    /// yet.
    Discovering,
    Selecting {
        address: Ipv4Addr,
        server: Ipv4Addr,
        until: Instant,
    },
    Bound,
    /// The client is requesting an extension from the server that granted the lease.
    Renewing,
    /// The client is requesting an extension of the lease from any server.
    Rebinding,
}

#[derive(Debug)]
pub(crate) struct Client {
    mac: Vec<u8>,
    /// The client identifier that is sent instead of the hardware address.
    pub(crate) identifier: Option<Vec<u8>>,
    name: Option<String>,
    phase: Phase,
    /// The address to request first, even if its lease has ended.
    last: Option<Ipv4Addr>,
    held: Option<(Grant, Lifetime)>,
    transaction: u32,
    begun: Instant,
    /// The backoff for DHCPDISCOVER messages. An offer that does not lead to a lease does not reset the backoff.
    search: Backoff,
    /// The backoff for requests in all other phases.
    repeat: Backoff,
    random: SmallRng,
}

impl Client {
    pub(crate) fn new(name: Option<String>, last: Option<Ipv4Addr>, seed: u64, now: Instant) -> Self {
        Self {
            mac: Vec::new(),
            identifier: None,
            name,
            phase: Phase::Disconnected,
            last,
            held: None,
            transaction: 0,
            begun: now,
            search: Backoff::new(Pace::URGENT, now),
            repeat: Backoff::new(Pace::URGENT, now),
            random: SmallRng::seed_from_u64(seed),
        }
    }

    /// Takes over a lease that was granted `age` ago.
    pub(crate) fn hold(&mut self, grant: Grant, age: Duration, now: Instant) {
        let lease = &grant.lease;
        let lifetime = Lifetime::new(lease.renew_after, lease.rebind_after, lease.duration, age, now);
        self.last = Some(lease.address);
        self.held = Some((grant, lifetime));
    }

    /// Starts requesting an address after the link has gained a carrier. The link may now be on a different network
    /// than before.
    pub(crate) fn connect(&mut self, mac: &[u8], now: Instant) {
        self.mac = mac.to_vec();
        match self.last {
            Some(address) => self.begin(Phase::Confirming { address, until: now + CONFIRMATION }, now),
            None => self.begin(Phase::Discovering, now),
        }
    }

    /// Resumes the current lease on a link that is known to be on the lease's network.
    pub(super) fn resume(&mut self, mac: &[u8]) {
        self.mac = mac.to_vec();
        self.phase = Phase::Bound;
    }

    pub(crate) fn disconnect(&mut self) {
        self.phase = Phase::Disconnected;
    }

    pub(crate) fn grant(&self) -> Option<&Grant> {
        self.held.as_ref().map(|(grant, _)| grant)
    }

    /// Whether a lease is held although the request to confirm it went unanswered.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.held.is_some() && self.phase == Phase::Discovering
    }

    pub(crate) fn awaits_answer(&self) -> bool {
        !matches!(self.phase, Phase::Disconnected | Phase::Bound)
    }

    /// When [`Client::poll`] next has something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let backoff = if self.phase == Phase::Discovering { &self.search } else { &self.repeat };
        let send = self.awaits_answer().then(|| backoff.due());
        [send, self.phase_end(), self.lifetime().map(|it| it.end)].into_iter().flatten().min()
    }

    /// Performs the next action that is due. Call this until it returns `None`.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Output> {
        if self.lifetime().is_some_and(|it| it.end <= now) {
            return self.lose(LeaseLostError::Expired, now);
        }
        while self.phase_end().is_some_and(|end| end <= now) {
            match self.phase {
                Phase::Bound => self.begin(Phase::Renewing, now),
                Phase::Renewing => self.begin(Phase::Rebinding, now),
                _ => self.resume_search(),
            }
        }
        let mut request = self.request()?.named(self.name.as_deref());
        request.transaction = self.transaction;
        let backoff = if self.phase == Phase::Discovering { &mut self.search } else { &mut self.repeat };
        if backoff.due() > now {
            return None;
        }
        backoff.attempt(now, &mut self.random);
        let packet = request.encode_as(self.identifier.as_deref(), now - self.begun);
        Some(Output::Send(Outgoing { packet, from: request.source(), to: request.to() }))
    }

    pub(crate) fn receive(&mut self, packet: &[u8], now: Instant) -> Option<Output> {
        let message = Message::decode(packet)?;
        if !self.awaits_answer() || message.transaction != self.transaction || message.mac != self.mac {
            return None;
        }
        match (self.phase, message.kind) {
            // An offer without an address is for boot firmware.
            (Phase::Discovering, Kind::Offer) if !message.address.is_unspecified() => {
                let server = message.server?;
                self.phase = Phase::Selecting { address: message.address, server, until: now + SELECTION };
                self.repeat = Backoff::new(Pace::URGENT, now);
                None
            }
            (Phase::Discovering, _) | (_, Kind::Offer | Kind::Discover | Kind::Request) => None,
            (_, Kind::Ack) => {
                let grant = Grant { lease: message.lease()?, search: message.search_list() };
                self.hold(grant.clone(), Duration::ZERO, now);
                self.phase = Phase::Bound;
                Some(Output::Granted(grant))
            }
            (Phase::Selecting { server, .. }, Kind::Nak) => {
                // A second server may object to the offer of the first.
                if message.server.is_none_or(|sender| sender == server) {
                    self.resume_search();
                }
                None
            }
            (_, Kind::Nak) => self.lose(LeaseLostError::Refused, now),
        }
    }

    fn lifetime(&self) -> Option<Lifetime> {
        self.held.as_ref().map(|(_, lifetime)| *lifetime)
    }

    fn phase_end(&self) -> Option<Instant> {
        match self.phase {
            Phase::Confirming { until, .. } | Phase::Selecting { until, .. } => Some(until),
            Phase::Bound => Some(self.lifetime()?.renew),
            Phase::Renewing => Some(self.lifetime()?.rebind),
            Phase::Disconnected | Phase::Discovering | Phase::Rebinding => None,
        }
    }

    fn request(&self) -> Option<Request> {
        let lease = self.grant().map(|grant| &grant.lease);
        Some(match self.phase {
            Phase::Disconnected | Phase::Bound => return None,
            Phase::Confirming { address, .. } => Request::reboot(&self.mac, address),
            Phase::Discovering => Request::discover(&self.mac).preferring(self.last),
            Phase::Selecting { address, server, .. } => {
                Request::select(&self.mac, self.transaction, address, server)
            }
            Phase::Renewing => Request::renew(&self.mac, lease?.address, lease?.server),
            // An INIT-REBOOT request is used, because it works even if the address or its routes were removed.
            Phase::Rebinding => Request::reboot(&self.mac, lease?.address),
        })
    }

    fn begin(&mut self, phase: Phase, now: Instant) {
        let pace =
            if matches!(phase, Phase::Renewing | Phase::Rebinding) { Pace::NORMAL } else { Pace::URGENT };
        self.phase = phase;
        self.transaction = self.random.random();
        self.begun = now;
        self.search = Backoff::new(Pace::URGENT, now);
        self.repeat = Backoff::new(pace, now);
    }

    fn resume_search(&mut self) {
        self.phase = Phase::Discovering;
        self.transaction = self.random.random();
    }

    fn lose(&mut self, reason: LeaseLostError, now: Instant) -> Option<Output> {
        let address = self.last?;
        self.held = None;
        if reason == LeaseLostError::Refused {
            self.last = None;
        }
        if self.phase != Phase::Disconnected {
            self.begin(Phase::Discovering, now);
        }
        Some(Output::Lost(address, reason))
    }
}

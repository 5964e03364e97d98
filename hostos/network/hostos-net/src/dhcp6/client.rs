//! The state machine of a DHCPv6 client. It does no I/O: it takes received packets and the current time, and returns
//! the packets to send.

use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::message::{Answer, Kind, Question};
use crate::backoff::{Backoff, Pace};
use crate::lifetime::Lifetime;

/// How long the client keeps requesting offered addresses.
const SELECTION: Duration = Duration::from_secs(30);
/// The interval at which name servers are requested again from a stateless server (RFC 8415, section 7.6).
const INFORMATION: Duration = Duration::from_secs(24 * 3600);

/// What is requested from a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wanted {
    #[default]
    Nothing,
    Names,
    Addresses,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    /// There is no carrier, or nothing is wanted.
    Idle,
    /// The client is looking for a server. Meanwhile it keeps the addresses that it had before the carrier was lost.
    Soliciting,
    Requesting {
        offer: Answer,
        until: Instant,
    },
    Bound,
    /// The client is requesting an extension from the server that granted the lease.
    Renewing,
    /// The client is requesting an extension of the lease from any server.
    Rebinding,
    /// The client is requesting only the addresses of name servers and time servers.
    Informing,
    Informed {
        until: Instant,
    },
}

#[derive(Debug)]
pub(crate) struct Client {
    /// The link's hardware address, while it has a carrier.
    mac: Option<Vec<u8>>,
    wanted: Wanted,
    phase: Phase,
    held: Option<Answer>,
    lifetime: Option<Lifetime>,
    transaction: u32,
    begun: Instant,
    /// The backoff for solicitations. An offer that leads to no lease does not reset it.
    search: Backoff,
    /// The backoff for requests in all other phases.
    repeat: Backoff,
    random: SmallRng,
}

impl Client {
    pub(crate) fn new(seed: u64, now: Instant) -> Self {
        Self {
            mac: None,
            wanted: Wanted::Nothing,
            phase: Phase::Idle,
            held: None,
            lifetime: None,
            transaction: 0,
            begun: now,
            search: Backoff::new(Pace::NORMAL, now),
            repeat: Backoff::new(Pace::NORMAL, now),
            random: SmallRng::seed_from_u64(seed),
        }
    }

    pub(crate) fn connect(&mut self, mac: &[u8], now: Instant) {
        self.mac = Some(mac.to_vec());
        self.restart(now);
    }

    pub(crate) fn disconnect(&mut self) {
        self.mac = None;
        self.phase = Phase::Idle;
    }

    pub(crate) fn want(&mut self, wanted: Wanted, now: Instant) {
        let before = std::mem::replace(&mut self.wanted, wanted);
        if wanted < before {
            self.lose(now);
        } else if wanted > before {
            self.restart(now);
        }
    }

    pub(crate) fn answer(&self) -> Option<&Answer> {
        self.held.as_ref()
    }

    pub(crate) fn awaits_answer(&self) -> bool {
        self.question(&[]).is_some()
    }

    /// When [`Client::poll`] next has something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let backoff = if self.phase == Phase::Soliciting { &self.search } else { &self.repeat };
        let send = self.awaits_answer().then(|| backoff.due());
        [send, self.phase_end(), self.lifetime.map(|it| it.end)].into_iter().flatten().min()
    }

    /// Does what is due, and returns the packet to send.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Vec<u8>> {
        if self.lifetime.is_some_and(|it| it.end <= now) {
            self.lose(now);
        }
        while self.phase_end().is_some_and(|end| end <= now) {
            let next = match self.phase {
                Phase::Bound => Phase::Renewing,
                Phase::Renewing => Phase::Rebinding,
                Phase::Informed { .. } => Phase::Informing,
                _ => Phase::Soliciting,
            };
            self.begin(next, now);
        }
        let granted = self.subject().into_iter().flat_map(|answer| &answer.addresses);
        let addresses: Vec<Ipv6Addr> = granted.map(|it| it.address).collect();
        let packet = self.question(&addresses)?.encode(now - self.begun);
        let backoff = if self.phase == Phase::Soliciting { &mut self.search } else { &mut self.repeat };
        if backoff.due() > now {
            return None;
        }
        backoff.attempt(now, &mut self.random);
        Some(packet)
    }

    pub(crate) fn receive(&mut self, packet: &[u8], now: Instant) {
        let kind = if self.phase == Phase::Soliciting { Kind::Advertise } else { Kind::Reply };
        let Some(answer) = self.question(&[]).and_then(|it| Answer::decode(packet, kind, &it)) else {
            return;
        };
        match (&self.phase, answer.addresses.iter().map(|it| it.valid).min()) {
            (Phase::Informing, _) => {
                self.held = Some(Answer { addresses: Vec::new(), ..answer });
                self.phase = Phase::Informed { until: now + INFORMATION };
            }
            (Phase::Soliciting, None) => {}
            (Phase::Soliciting, Some(_)) => {
                self.begin(Phase::Requesting { offer: answer, until: now + SELECTION }, now);
            }
            (Phase::Requesting { .. }, None) => self.begin(Phase::Soliciting, now),
            (_, None) => self.lose(now),
            (_, Some(valid)) => {
                self.lifetime =
                    Some(Lifetime::new(answer.renew_after, answer.rebind_after, valid, Duration::ZERO, now));
                self.held = Some(answer);
                self.phase = Phase::Bound;
            }
        }
    }

    /// The offer or lease that a request is about.
    fn subject(&self) -> Option<&Answer> {
        match &self.phase {
            Phase::Requesting { offer, .. } => Some(offer),
            _ => self.held.as_ref(),
        }
    }

    fn question<'a>(&'a self, addresses: &'a [Ipv6Addr]) -> Option<Question<'a>> {
        let server = self.subject().map(|answer| answer.server.as_slice());
        let (kind, server) = match self.phase {
            Phase::Idle | Phase::Bound | Phase::Informed { .. } => return None,
            Phase::Soliciting => (Kind::Solicit, None),
            Phase::Requesting { .. } => (Kind::Request, server),
            Phase::Renewing => (Kind::Renew, server),
            Phase::Rebinding => (Kind::Rebind, None),
            Phase::Informing => (Kind::InformationRequest, None),
        };
        Some(Question { kind, transaction: self.transaction, mac: self.mac.as_ref()?, server, addresses })
    }

    fn phase_end(&self) -> Option<Instant> {
        match self.phase {
            Phase::Requesting { until, .. } | Phase::Informed { until } => Some(until),
            Phase::Bound => Some(self.lifetime?.renew),
            Phase::Renewing => Some(self.lifetime?.rebind),
            Phase::Idle | Phase::Soliciting | Phase::Rebinding | Phase::Informing => None,
        }
    }

    fn lose(&mut self, now: Instant) {
        self.held = None;
        self.lifetime = None;
        self.restart(now);
    }

    fn restart(&mut self, now: Instant) {
        let phase = match (&self.mac, self.wanted) {
            (None, _) | (_, Wanted::Nothing) => Phase::Idle,
            (_, Wanted::Names) => Phase::Informing,
            (_, Wanted::Addresses) => Phase::Soliciting,
        };
        self.search = Backoff::new(Pace::NORMAL, now);
        self.begin(phase, now);
    }

    fn begin(&mut self, phase: Phase, now: Instant) {
        self.phase = phase;
        self.transaction = self.random.random::<u32>() >> 8;
        self.begun = now;
        self.repeat = Backoff::new(Pace::NORMAL, now);
    }
}

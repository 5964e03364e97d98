//! The state machine of one link. It does no I/O: it takes an [`Input`] and the current time, and returns [`Action`]s.
//!
//! After each input, it computes the link's desired settings from its file and its leases, and returns how they differ
//! from those already applied. A link keeps its addresses when it loses the carrier, because daemons are bound to them.
//! When the carrier returns, all settings are applied again, and the client checks with the servers whether it is still
//! on the same network.

mod desired;
mod routers;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use self::desired::only_if;
pub(super) use self::desired::{DOUBTED_METRIC, Setting};
use self::routers::Routers;
use super::learned::{Facts, Source};
use crate::backoff::{Backoff, Pace};
use crate::dhcp::client::Output;
use crate::dhcp6::client::Wanted;
use crate::file::{Dhcp6Start, NetworkFile, Prefix};
use crate::lease::Grant;
use crate::ra::{Advertisement, Contents, Route};
use crate::{dhcp, dhcp6};

/// How long a boot waits for a link to get a carrier.
const CARRIER: Duration = Duration::from_secs(10);
/// How long a boot waits for a DHCP server to grant a lease.
pub(super) const LEASE: Duration = Duration::from_secs(30);
/// How long to wait for a DHCP server before falling back to a stored lease that is still valid.
const LEASE_KNOWN: Duration = Duration::from_secs(8);
/// The maximum number of retries, after the first attempt, for a setting that the kernel rejects. After that, the
/// setting is retried only when something else changes.
const RETRIES: u32 = 5;

/// The status of a link as reported by the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) is_up: bool,
    pub(super) has_carrier: bool,
    /// The kernel's count of carrier changes. It reveals a loss of carrier that was too short to observe directly.
    pub(super) carrier_changes: u32,
    /// Whether the link is a port of a bond or bridge. The bond or bridge receives a port's packets, so a port must not
    /// request addresses.
    pub(super) is_port: bool,
    pub(super) mac: Vec<u8>,
}

#[derive(Debug)]
pub(super) enum Input {
    /// Time has passed, but no event has occurred.
    Tick,
    Status(Status),
    Dhcp(Vec<u8>),
    Dhcp6(Vec<u8>),
    Advertisement(Advertisement, Contents),
    /// The link has a usable global IPv6 address.
    Ipv6(Prefix),
}

#[derive(Debug)]
pub(super) enum Action {
    Add(Setting),
    Remove(Setting),
    /// Remove an advertised route, and the addresses that the kernel formed from it.
    Leave(Route),
    Dhcp(Output),
    SendDhcp6(Vec<u8>),
    Solicit,
    Learn(Source, Facts),
    Online {
        prefix: Prefix,
        router: Option<IpAddr>,
    },
    NoCarrier,
    NoLease,
    /// No server has answered, so the stored lease is used.
    StoredLease,
}

/// The stage of a link's start-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    AwaitsCarrier {
        until: Instant,
    },
    /// The missing carrier has been reported.
    Unplugged,
    /// The link is waiting for a DHCP server, and does not fall back to a stored lease yet.
    AwaitsLease {
        until: Instant,
    },
    Done,
}

#[derive(Debug)]
pub(super) struct LinkState {
    file: NetworkFile,
    without_carrier: bool,
    status: Status,
    start: Start,
    dhcp: dhcp::client::Client,
    dhcp6: dhcp6::client::Client,
    routers: Routers,
    /// Whether no server has confirmed the lease yet. An unconfirmed lease may be from a network that the link is no
    /// longer connected to.
    is_lease_doubted: bool,
    /// The address of the stored lease, which an earlier configuration may have left on the link.
    inherited: Option<Ipv4Addr>,
    /// The settings that we added, and must remove once they are no longer desired.
    owned: Vec<Setting>,
    /// The settings in `owned` that need not be added again.
    settled: Vec<Setting>,
    refused: Vec<Setting>,
    retry: Backoff,
    facts: BTreeMap<Source, Facts>,
    has_ipv6: bool,
    random: SmallRng,
}

impl LinkState {
    /// Creates a link's state machine. `name` is sent to DHCP servers, and `stored` is the link's last lease with its
    /// age.
    pub(super) fn new(
        file: NetworkFile,
        without_carrier: bool,
        name: Option<String>,
        stored: Option<(Grant, Duration)>,
        seed: u64,
        now: Instant,
    ) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let inherited = stored.as_ref().map(|(grant, _)| grant.lease.address);
        let mut dhcp = dhcp::client::Client::new(name, inherited, random.random(), now);
        if let Some((grant, age)) = stored.filter(|(grant, age)| *age < grant.lease.duration) {
            dhcp.hold(grant, age, now);
        }
        Self {
            file,
            without_carrier,
            status: Status::default(),
            start: Start::AwaitsCarrier { until: now + CARRIER },
            dhcp,
            dhcp6: dhcp6::client::Client::new(random.random(), now),
            routers: Routers::default(),
            is_lease_doubted: false,
            inherited,
            owned: Vec::new(),
            settled: Vec::new(),
            refused: Vec::new(),
            retry: Backoff::new(Pace::NORMAL, now),
            facts: BTreeMap::new(),
            has_ipv6: false,
            random,
        }
    }

    pub(super) fn with_client_id(mut self, client_id: Option<Vec<u8>>) -> Self {
        self.dhcp.identifier = client_id;
        self
    }

    /// Handles an input, and returns the actions to perform in order.
    pub(super) fn step(&mut self, input: Input, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut outputs = Vec::new();
        match input {
            Input::Tick => {}
            Input::Status(status) => self.observe(status, now, &mut actions),
            Input::Dhcp(packet) => outputs.extend(self.dhcp.receive(&packet, now)),
            Input::Dhcp6(packet) => self.dhcp6.receive(&packet, now),
            Input::Advertisement(advertisement, contents) => {
                self.routers.hear(advertisement, contents, self.file.dhcp6.start, now);
            }
            Input::Ipv6(prefix) => {
                self.has_ipv6 = true;
                actions.push(Action::Online { prefix, router: None });
            }
        }
        outputs.extend(std::iter::from_fn(|| self.dhcp.poll(now)));
        for output in &outputs {
            self.follow_lease(output, now, &mut actions);
        }
        self.is_lease_doubted |= self.dhcp.is_unconfirmed();
        self.routers.poll(now, &mut self.random, &mut actions);
        let is_alone = self.file.dhcp6.start == Dhcp6Start::Alone;
        self.dhcp6.want(if is_alone { Wanted::Addresses } else { self.routers.wanted() }, now);
        actions.extend(self.dhcp6.poll(now).map(Action::SendDhcp6));
        self.end_wait(now, &mut actions);
        let added = self.reconcile(now, &mut actions);
        self.learn(&mut actions);
        actions.extend(outputs.into_iter().map(Action::Dhcp));
        if self.is_usable() {
            self.announce(&added, &mut actions);
        }
        actions
    }

    /// Records that the kernel rejected an [`Action::Add`].
    pub(super) fn refuse(&mut self, setting: Setting, now: Instant) {
        if self.refused.is_empty() {
            self.retry.attempt(now, &mut self.random);
        }
        self.refused.push(setting);
    }

    pub(super) fn is_refused(&self, address: IpAddr) -> bool {
        self.refused.iter().any(|setting| setting.address() == Some(address))
    }

    /// When the next [`Input::Tick`] is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let start = match self.start {
            Start::AwaitsCarrier { until } | Start::AwaitsLease { until } => Some(until),
            Start::Unplugged | Start::Done => None,
        };
        let all =
            [start, self.retry_at(), self.dhcp.deadline(), self.dhcp6.deadline(), self.routers.deadline()];
        all.into_iter().flatten().min()
    }

    pub(super) fn awaits_dhcp(&self) -> bool {
        self.dhcp.awaits_answer()
    }

    pub(super) fn awaits_dhcp6(&self) -> bool {
        self.dhcp6.awaits_answer()
    }

    /// Whether the link is still waiting for an [`Input::Ipv6`].
    pub(super) fn awaits_ipv6(&self) -> bool {
        let is_possible = self.file.accept_ra != Some(false) || self.file.dhcp6.start == Dhcp6Start::Alone;
        is_possible && !self.has_ipv6
    }

    fn is_usable(&self) -> bool {
        self.status.is_up && (self.status.has_carrier || self.without_carrier)
    }

    fn has_lost_carrier(&self) -> bool {
        self.has_started() && self.status.is_up && !self.is_usable()
    }

    fn observe(&mut self, status: Status, now: Instant, actions: &mut Vec<Action>) {
        // A new MAC address alone does not count as a change. A bond may change its address on failover, and the DHCP
        // clients must keep their identity.
        self.status.mac.clone_from(&status.mac);
        if self.status == status {
            return;
        }
        self.status = status;
        // The kernel drops the routes and IPv6 addresses of a link that goes down.
        self.settled.clear();
        self.dhcp.disconnect();
        self.dhcp6.disconnect();
        self.routers.disconnect();
        if self.status.has_carrier && !self.status.is_port {
            if self.file.dhcp4 {
                self.dhcp.connect(&self.status.mac, now);
            }
            self.dhcp6.connect(&self.status.mac, now);
            if self.file.accept_ra != Some(false) {
                self.routers.connect(now);
            }
        }
        if self.is_usable() && !self.has_started() {
            let limit = if self.dhcp.grant().is_some() { LEASE_KNOWN } else { LEASE };
            self.start =
                if self.file.dhcp4 { Start::AwaitsLease { until: now + limit } } else { Start::Done };
            let has_address = self.file.dhcp4 || !self.file.addresses.is_empty();
            if !has_address && self.file.accept_ra == Some(false) {
                // A link that is configured without any address has nothing to wait for, so it counts as online.
                let prefix = Prefix { address: Ipv4Addr::UNSPECIFIED.into(), bits: 0 };
                actions.push(Action::Online { prefix, router: None });
            }
        }
    }

    fn has_started(&self) -> bool {
        matches!(self.start, Start::AwaitsLease { .. } | Start::Done)
    }

    fn follow_lease(&mut self, output: &Output, now: Instant, actions: &mut Vec<Action>) {
        let kept = match output {
            Output::Send(_) => return,
            Output::Granted(Grant { lease, .. }) => {
                self.start = Start::Done;
                let is_new = !self.owned.iter().any(|it| it.address() == Some(lease.address.into()));
                if is_new || self.is_lease_doubted {
                    self.routers.doubt(now);
                }
                self.is_lease_doubted = false;
                // Each renewal applies the lease's settings again, in case they were removed by hand.
                let leased = desired::leased(lease, &self.file.dhcp);
                self.settled.retain(|setting| !leased.contains(setting));
                Some(lease.address)
            }
            Output::Lost(..) => {
                if let Start::AwaitsLease { until } = &mut self.start {
                    *until = now + LEASE;
                }
                None
            }
        };
        if let Some(old) = self.inherited.take().filter(|old| Some(*old) != kept) {
            actions.push(Action::Remove(Setting::plain_address(old.into(), 32)));
            self.settled.clear();
        }
    }

    fn end_wait(&mut self, now: Instant, actions: &mut Vec<Action>) {
        match self.start {
            Start::AwaitsCarrier { until } if until <= now => {
                self.start = Start::Unplugged;
                actions.push(Action::NoCarrier);
            }
            Start::AwaitsLease { until } if until <= now => {
                self.start = Start::Done;
                actions.push(if self.dhcp.grant().is_some() { Action::StoredLease } else { Action::NoLease });
            }
            _ => {}
        }
    }

    /// The lease that is in use.
    fn grant(&self) -> Option<&Grant> {
        only_if(self.start == Start::Done, self.dhcp.grant())
    }

    fn retry_at(&self) -> Option<Instant> {
        let is_pending = !self.refused.is_empty() && self.retry.attempts() <= RETRIES;
        (is_pending && self.is_usable()).then(|| self.retry.due())
    }

    /// Appends the actions that lead to the desired settings, and returns the added addresses.
    fn reconcile(&mut self, now: Instant, actions: &mut Vec<Action>) -> Vec<IpAddr> {
        let is_doubted = self.is_lease_doubted || self.has_lost_carrier();
        let desired = desired::settings(&self.file, self.grant(), is_doubted, self.dhcp6.answer());
        let outdated: Vec<Setting> = self.owned.extract_if(.., |it| !desired.contains(it)).collect();
        if !outdated.is_empty() {
            // Apply all settings again, because removing an address also removes its routes and its subnet's secondary
            // addresses.
            self.settled.clear();
        }
        actions.extend(outdated.into_iter().rev().map(Action::Remove));
        let is_changed = (self.is_usable() || self.has_lost_carrier()) && desired != self.settled;
        if is_changed {
            self.retry = Backoff::new(Pace::NORMAL, now);
        } else if self.retry_at().is_none_or(|at| at > now) {
            return Vec::new();
        }
        let refused = std::mem::take(&mut self.refused);
        let missing = desired.iter().filter(|it| !self.settled.contains(it) || refused.contains(it));
        let added = missing.clone().filter_map(Setting::address).collect();
        actions.extend(missing.cloned().map(Action::Add));
        self.owned.clone_from(&desired);
        self.settled = desired;
        added
    }

    fn learn(&mut self, actions: &mut Vec<Action>) {
        for (source, facts) in [
            (Source::File, only_if(self.has_started(), desired::file_facts(&self.file))),
            (Source::Dhcp, self.grant().map(|grant| desired::dhcp_facts(grant, &self.file.dhcp))),
            (Source::Dhcp6, self.dhcp6.answer().map(|answer| desired::dhcp6_facts(answer, &self.file))),
            (Source::Router, only_if(self.file.ra_dns, self.routers.facts())),
        ] {
            let is_doubted = self.has_lost_carrier() || (source == Source::Dhcp && self.is_lease_doubted);
            let facts = facts.map(|facts| Facts { is_doubted, ..facts });
            if self.facts.remove(&source) != facts {
                actions.push(Action::Learn(source, facts.clone().unwrap_or_default()));
            }
            self.facts.extend(facts.map(|facts| (source, facts)));
        }
    }

    /// Reports each of the link's main addresses that is in `added`. The first static address always counts as a main
    /// address. The leased address counts too, unless the first static address is IPv4.
    fn announce(&self, added: &[IpAddr], actions: &mut Vec<Action>) {
        let first = self.file.addresses.first().map(|address| address.prefix);
        if let Some(prefix) = first.filter(|prefix| added.contains(&prefix.address)) {
            let default = self.file.routes.iter().find(|route| route.destination.is_none());
            actions.push(Action::Online { prefix, router: default.and_then(|route| route.gateway) });
        }
        if let Some(Grant { lease, .. }) = self.grant()
            && added.contains(&lease.address.into())
            && first.is_none_or(|prefix| prefix.address.is_ipv6())
        {
            let prefix = Prefix { address: lease.address.into(), bits: lease.prefix };
            let router = only_if(self.file.dhcp.use_routes, lease.router.map(IpAddr::V4));
            actions.push(Action::Online { prefix, router });
        }
    }
}

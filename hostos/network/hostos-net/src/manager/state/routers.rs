//! Tracks what the routers on a link have advertised. The kernel itself configures the advertised addresses and routes.
//!
//! When a carrier returns, the kernel neither solicits routers nor revalidates its addresses and routes. So we solicit
//! routers and, once the network has answered, remove whatever no router has advertised again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;

use super::Action;
use crate::backoff::{Backoff, Pace};
use crate::dhcp6::client::Wanted;
use crate::file::Dhcp6Start;
use crate::manager::learned::Facts;
use crate::ra::{Advertisement, Contents, Name, Route};

/// The number of router solicitations. They span a minute, since a switch may block a new port for 30 seconds.
const SOLICITATIONS: u32 = 7;
/// How long to wait for routers, which answer within 3.5 s (RFC 4861, section 6.2.6).
const ANSWERS: Duration = Duration::from_secs(5);
/// How many names, and how many routes, are remembered for a link.
const MAX_ENTRIES: usize = 128;

#[derive(Debug, Default)]
struct Heard {
    wanted: Wanted,
    /// The advertised names with their expiry times, in order of arrival.
    names: Vec<(Name, Instant)>,
    routes: BTreeSet<Route>,
}

#[derive(Debug, Default)]
pub(super) struct Routers {
    /// What routers have advertised since the carrier last came up.
    current: Heard,
    /// What routers advertised before the carrier last came up, perhaps on another network.
    earlier: Heard,
    forget_at: Option<Instant>,
    solicit: Option<Backoff>,
}

impl Routers {
    pub(super) fn connect(&mut self, now: Instant) {
        let heard = std::mem::take(&mut self.current);
        self.earlier.wanted = self.earlier.wanted.max(heard.wanted);
        self.earlier.names.splice(..0, heard.names);
        self.earlier.routes.extend(heard.routes);
        self.solicit = Some(Backoff::new(Pace::NORMAL, now));
    }

    pub(super) fn disconnect(&mut self) {
        self.forget_at = None;
        self.solicit = None;
    }

    pub(super) fn hear(
        &mut self,
        advertisement: Advertisement,
        contents: Contents,
        start: Dhcp6Start,
        now: Instant,
    ) {
        let wanted = match start {
            Dhcp6Start::Always => Wanted::Addresses,
            Dhcp6Start::Advertised if advertisement.managed => Wanted::Addresses,
            Dhcp6Start::Advertised if advertisement.other => Wanted::Names,
            Dhcp6Start::Advertised | Dhcp6Start::Never | Dhcp6Start::Alone => Wanted::Nothing,
        };
        self.current.wanted = self.current.wanted.max(wanted);
        for (name, lifetime) in contents.names {
            self.earlier.names.retain(|(known, _)| *known != name);
            if let Some((_, end)) = self.current.names.iter_mut().find(|(known, _)| *known == name) {
                *end = now + lifetime;
            } else if self.current.names.len() < MAX_ENTRIES {
                self.current.names.push((name, now + lifetime));
            }
        }
        for route in contents.routes {
            self.earlier.routes.remove(&route);
            if self.current.routes.len() < MAX_ENTRIES {
                self.current.routes.insert(route);
            }
        }
        if self.forget_at.is_none() {
            self.solicit = None;
        }
        self.doubt(now);
    }

    /// Checks for settings that routers advertised before the carrier was lost, but have not confirmed since. If there
    /// are any, solicits routers again and sets a deadline for forgetting those settings.
    pub(super) fn doubt(&mut self, now: Instant) {
        let Heard { wanted, names, routes } = &self.earlier;
        let is_unconfirmed = *wanted > self.current.wanted || !names.is_empty() || !routes.is_empty();
        if is_unconfirmed && self.forget_at.is_none() {
            self.forget_at = Some(now + ANSWERS);
            self.solicit = Some(Backoff::new(Pace::NORMAL, now));
        }
    }

    pub(super) fn wanted(&self) -> Wanted {
        self.current.wanted.max(self.earlier.wanted)
    }

    pub(super) fn facts(&self) -> Option<Facts> {
        let mut facts = Facts::default();
        for (name, _) in self.names() {
            match name {
                Name::Server(server) => facts.dns.push((*server).into()),
                Name::Domain(domain) => facts.domains.push(domain.clone()),
            }
        }
        (facts != Facts::default()).then_some(facts)
    }

    fn names(&self) -> impl Iterator<Item = &(Name, Instant)> {
        self.current.names.iter().chain(&self.earlier.names)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let names_end = self.names().map(|(_, end)| *end).min();
        [self.solicit.as_ref().map(Backoff::due), self.forget_at, names_end].into_iter().flatten().min()
    }

    pub(super) fn poll(&mut self, now: Instant, random: &mut SmallRng, actions: &mut Vec<Action>) {
        self.current.names.retain(|(_, end)| *end > now);
        self.earlier.names.retain(|(_, end)| *end > now);
        if self.forget_at.is_some_and(|at| at <= now) {
            self.forget_at = None;
            actions.extend(std::mem::take(&mut self.earlier).routes.into_iter().map(Action::Leave));
        }
        if let Some(backoff) = self.solicit.as_mut().filter(|it| it.due() <= now) {
            backoff.attempt(now, random);
            actions.push(Action::Solicit);
        }
        self.solicit.take_if(|it| it.attempts() == SOLICITATIONS);
    }
}

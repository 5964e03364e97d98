//! The task that manages one link. It feeds events, packets and the time to the link's state machine, and performs the
//! actions that the state machine returns.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rtnetlink::packet_route::route::RouteProtocol;
use tokio::sync::mpsc;
use tracing::{debug, info, warn};

use super::learned::Learned;
use super::running::Plan;
use super::state::{Action, DOUBTED_METRIC, Input, LEASE, LinkState, Setting, Status};
use super::{LinkEvent, NetworkUpError, Online, setup};
use crate::backoff::{Backoff, Pace};
use crate::dhcp::DhcpError;
use crate::dhcp::client::Output;
use crate::events::{Event, Events};
use crate::file::{DhcpSettings, Prefix};
use crate::links::{Link, Links, NetworkError};
use crate::ra::{Listener, Route};
use crate::routes::greet;
use crate::{Lease, LeaseStore, dhcp, dhcp6, sleep_until};

/// How many times the carrier is polled after a link is brought up, and the pause between polls. Polling is needed
/// because the kernel may delay the carrier event by a second, which would slow down the boot.
const FIRST_CARRIER: (u32, Duration) = (100, Duration::from_millis(10));

/// What the tasks of all links share.
#[derive(Clone, Debug)]
pub(super) struct Shared {
    pub(super) learned: Arc<Learned>,
    pub(super) leases: LeaseStore,
    pub(super) sender: mpsc::Sender<LinkEvent>,
    /// The address that each link was granted last.
    pub(super) leased: Arc<Mutex<BTreeMap<String, Ipv4Addr>>>,
    /// The prefixes that were advertised last on each link.
    pub(super) advertised: Arc<Mutex<BTreeMap<String, Vec<Route>>>>,
}

impl Shared {
    /// Records a link's leased address. If several cards are on the same network, makes the kernel ignore a card's
    /// routes while that card is unplugged, so that another card takes the traffic. A card that is alone on its network
    /// keeps its routes even when unplugged, because packets for a private network would otherwise go to the default
    /// gateway.
    fn note_network(&self, link: &str, lease: &Lease) {
        let mut leased = self.leased.lock().unwrap_or_else(PoisonError::into_inner);
        leased.insert(link.to_owned(), lease.address);
        let neighbours = leased.iter().filter(|(_, address)| lease.is_near(**address));
        if neighbours.clone().count() > 1 {
            neighbours.for_each(|(link, _)| setup::yield_when_unplugged(link));
        }
    }

    /// Records a link's advertised prefixes. If several cards have the same prefix, makes the kernel ignore a card's
    /// routes while it is unplugged, so that another card takes the traffic.
    fn note_prefixes(&self, link: &str, routes: &[Route]) {
        let prefixes: Vec<Route> = routes.iter().copied().filter(|route| route.router.is_none()).collect();
        if prefixes.is_empty() {
            return;
        }
        let mut advertised = self.advertised.lock().unwrap_or_else(PoisonError::into_inner);
        advertised.insert(link.to_owned(), prefixes);
        let neighbours = advertised.iter().filter(|(_, theirs)| theirs.iter().any(|it| routes.contains(it)));
        if neighbours.clone().count() > 1 {
            neighbours.for_each(|(link, _)| setup::yield_when_unplugged(link));
        }
    }

    fn report(&self, plan: &Plan, event: LinkEvent) {
        if !plan.is_auxiliary {
            // The queue fills only if it has no reader.
            let _ = self.sender.try_send(event);
        }
    }

    fn report_problem(&self, plan: &Plan, error: NetworkUpError) {
        self.report(plan, LinkEvent::Problem(plan.link.index, error));
    }
}

/// Manages the link until it disappears. A link that is only a port of a bond or bridge is just brought up.
pub(super) async fn run(plan: Plan, shared: Shared) {
    let mut backoff = Backoff::new(Pace::NORMAL, Instant::now());
    while let Err(error) = manage(&plan, &shared).await {
        if error.is(libc::ENODEV) {
            return shared.learned.forget(&plan.link.name);
        }
        warn!(link = plan.link.name, %error, cause = error.source(), "link not set up");
        shared.report_problem(&plan, error.into());
        backoff.attempt(Instant::now(), &mut SmallRng::seed_from_u64(rand::random()));
        sleep_until(Some(backoff.due())).await;
    }
}

async fn manage(plan: &Plan, shared: &Shared) -> Result<(), NetworkError> {
    let Plan { link, file, .. } = plan;
    let links = Links::connect()?;
    // Listen before bringing the link up, so that the first router advertisement is not missed.
    let routers = if file.accept_ra == Some(false) { None } else { Listener::open(&link.name).ok() };
    let stored = if file.dhcp4 { shared.leases.load_grant(&link.name) } else { None };
    setup::prepare(&links, plan, stored.as_ref().map(|grant| grant.lease.address)).await?;
    if plan.controller.is_some() && plan.is_auxiliary {
        return Ok(());
    }
    let events = Events::of_link(link.index).map_err(NetworkError::Netlink)?;
    let age = stored.as_ref().map(|grant| grant.lease.age_at(dhcp::now()));
    let name = name_for_servers(&file.dhcp);
    let state = LinkState::new(
        file.clone(),
        plan.without_carrier,
        name,
        stored.zip(age),
        rand::random(),
        Instant::now(),
    )
    .with_client_id(plan.client_id.clone());
    let mut task = Task {
        plan,
        shared,
        links,
        link: link.clone(),
        own_mtu: None,
        state,
        routers,
        dhcp: dhcp::socket::Socket::default(),
        dhcp6: dhcp6::socket::Socket::default(),
    };
    task.follow(&events).await
}

fn name_for_servers(dhcp: &DhcpSettings) -> Option<String> {
    let own = || {
        let name = nix::unistd::gethostname().ok()?.into_string().ok()?;
        // Placeholder host names are not sent, because they do not identify the machine.
        (!["", "localhost", "(none)"].contains(&name.as_str()) && crate::is_name(&name)).then_some(name)
    };
    if dhcp.send_hostname { dhcp.hostname.clone().or_else(own) } else { None }
}

struct Task<'a> {
    plan: &'a Plan,
    shared: &'a Shared,
    links: Links,
    /// The link as the kernel last described it.
    link: Link,
    /// The link's original MTU, which is restored when a lease's MTU no longer applies.
    own_mtu: Option<u32>,
    state: LinkState,
    routers: Option<Listener>,
    dhcp: dhcp::socket::Socket,
    dhcp6: dhcp6::socket::Socket,
}

impl Task<'_> {
    async fn follow(&mut self, events: &Events) -> Result<(), NetworkError> {
        for _ in 0..FIRST_CARRIER.0 {
            self.query_link().await?;
            if self.link.carrier {
                break;
            }
            tokio::time::sleep(FIRST_CARRIER.1).await;
        }
        self.query_ipv6().await;
        loop {
            tokio::select! {
                // Link events come first, so that a packet is handled with the state that the link had when the packet
                // arrived.
                biased;
                event = events.next() => self.notice(event).await?,
                packet = self.dhcp.receive() => self.step(Input::Dhcp(packet)).await,
                packet = self.dhcp6.receive() => self.step(Input::Dhcp6(packet)).await,
                input = advertisement(self.routers.as_ref()) => self.step(input).await,
                () = sleep_until(self.state.deadline()) => self.step(Input::Tick).await,
            }
        }
    }

    async fn notice(&mut self, event: Event) -> Result<(), NetworkError> {
        if matches!(event, Event::Link { is_up: false, .. } | Event::Lost) {
            // Treat the link as down first. Even if it is up again by now, it may have lost its routes.
            self.step(Input::Status(Status::default())).await;
        }
        if event != Event::Address {
            let had_carrier = self.link.carrier;
            self.query_link().await?;
            if self.link.carrier != had_carrier {
                info!(link = self.link.name, connected = self.link.carrier, "carrier changed");
            }
        }
        if matches!(event, Event::Address | Event::Lost) {
            self.query_ipv6().await;
        }
        Ok(())
    }

    async fn query_link(&mut self) -> Result<(), NetworkError> {
        let device = self.links.device(&self.link).await?;
        let status = Status {
            is_up: device.is_up,
            has_carrier: device.link.carrier,
            carrier_changes: device.carrier_changes,
            is_port: device.controller.is_some(),
            mac: device.link.mac.clone(),
        };
        self.own_mtu = self.own_mtu.or(device.mtu);
        self.link = device.link;
        self.step(Input::Status(status)).await;
        Ok(())
    }

    async fn query_ipv6(&mut self) {
        if self.state.awaits_ipv6()
            && let Ok(Some((address, bits))) = self.links.global_ipv6(&self.link).await
        {
            self.step(Input::Ipv6(Prefix { address: address.into(), bits })).await;
        }
    }

    async fn step(&mut self, input: Input) {
        if let Input::Advertisement(_, contents) = &input {
            self.shared.note_prefixes(&self.plan.link.name, &contents.routes);
        }
        for action in self.state.step(input, Instant::now()) {
            self.perform(action).await;
        }
        if !self.state.awaits_dhcp() {
            self.dhcp.close();
        }
        if !self.state.awaits_dhcp6() {
            self.dhcp6.close();
        }
    }

    async fn perform(&mut self, action: Action) {
        let link = &self.plan.link.name;
        match action {
            Action::Add(setting) => {
                if let Err(error) = self.add(&setting).await {
                    warn!(link, %error, cause = error.source(), "setting not applied");
                    self.state.refuse(setting, Instant::now());
                }
            }
            Action::Remove(setting) => {
                // The kernel may already have removed a route along with its address or its link.
                if let Err(error) = self.remove(&setting).await
                    && !error.is(libc::ESRCH)
                {
                    warn!(link, %error, cause = error.source(), "setting not removed");
                }
            }
            Action::Leave(route) => match self.leave(route).await {
                Ok(()) => {
                    info!(link, network = %route.network, bits = route.bits, "route is no longer advertised")
                }
                Err(error) if error.is(libc::ESRCH) => {}
                Err(error) => warn!(link, %error, cause = error.source(), "setting not removed"),
            },
            Action::Dhcp(output) => self.perform_dhcp(output),
            Action::SendDhcp6(packet) => {
                // Sending fails during duplicate address detection. The client will retransmit the packet.
                if let Err(error) = self.dhcp6.send(&self.link, &packet)
                    && error.kind() != std::io::ErrorKind::AddrNotAvailable
                {
                    warn!(link, %error, "DHCPv6 packet not sent");
                }
            }
            Action::Solicit => {
                if let Some(Err(error)) = self.routers.as_ref().map(Listener::solicit) {
                    debug!(link, %error, "routers not solicited");
                }
            }
            Action::Learn(source, facts) => self.shared.learned.note(source, link, facts),
            Action::Online { prefix, .. } if self.state.is_refused(prefix.address) => {}
            Action::Online { prefix, router } => {
                if let Some(router) = router {
                    greet(prefix.address, router);
                }
                let online = Online { link: link.clone(), address: prefix.address, prefix: prefix.bits };
                let is_leased = self.plan.file.addresses.iter().all(|own| own.prefix != prefix);
                let is_single = prefix.address.is_ipv4() && prefix.bits == 32;
                let event = if is_leased && is_single && router.is_none() {
                    LinkEvent::Private(self.plan.link.index, online)
                } else {
                    LinkEvent::Online(online)
                };
                self.shared.report(self.plan, event);
            }
            Action::NoCarrier => {
                self.shared.report_problem(self.plan, NetworkUpError::NoCarrier(link.clone()))
            }
            Action::StoredLease => warn!(link, "no DHCP server answered; the last lease still holds"),
            Action::NoLease => {
                let error = DhcpError::NoAnswer { link: link.clone(), limit: LEASE };
                warn!(link, %error, "no lease yet");
                self.shared.report_problem(self.plan, error.into());
            }
        }
    }

    fn perform_dhcp(&mut self, output: Output) {
        let link = &self.plan.link.name;
        match output {
            Output::Send(request) => {
                if let Err(error) = self.dhcp.send(&self.link, &request) {
                    warn!(link, %error, "DHCP packet not sent");
                }
            }
            Output::Granted(mut grant) => {
                info!(link, address = %grant.lease.address, server = %grant.lease.server, "lease granted");
                self.shared.note_network(link, &grant.lease);
                grant.lease.granted = dhcp::now();
                if let Err(error) = self.shared.leases.save_grant(link, &grant) {
                    warn!(link, %error, "lease not kept for the next boot");
                }
            }
            Output::Lost(address, reason) => {
                warn!(link, %address, %reason, "address given up");
                self.shared.leases.forget(link);
            }
        }
    }

    async fn leave(&self, route: Route) -> Result<(), NetworkError> {
        if route.router.is_none() && route.bits == 64 {
            self.links.remove_formed(&self.link, route.network).await?;
        }
        if self.plan.file.addresses.iter().any(|address| route.belongs_to(address.prefix)) {
            return Ok(());
        }
        self.links.remove_advertised(&self.link, route).await
    }

    async fn add(&self, setting: &Setting) -> Result<(), NetworkError> {
        let Self { links, link, plan, .. } = self;
        match setting {
            Setting::Address(address) => links.add_static_address(link, address).await,
            Setting::DoubtedNetwork(prefix) => links.set_network_metric(link, *prefix, DOUBTED_METRIC).await,
            Setting::DoubtedRoute(route) => {
                links.add_route(link, route, plan.metric() + DOUBTED_METRIC, RouteProtocol::Dhcp).await
            }
            Setting::Mtu(mtu) => links.reshape(link, None, Some(*mtu)).await,
            Setting::StaticRoute(route) => {
                links.add_route(link, route, plan.metric(), RouteProtocol::Static).await
            }
            Setting::LeasedRoute(route) => {
                links.add_route(link, route, plan.metric(), RouteProtocol::Dhcp).await
            }
        }
    }

    async fn remove(&self, setting: &Setting) -> Result<(), NetworkError> {
        let Self { links, link, plan, .. } = self;
        match setting {
            Setting::Address(address) => links.remove_address(link, address.prefix.address).await,
            // There is nothing to undo here: a separate action removes the address, or adds it again without a metric.
            Setting::DoubtedNetwork(_) => Ok(()),
            Setting::DoubtedRoute(route) => {
                links.remove_route(link, route, plan.metric() + DOUBTED_METRIC, RouteProtocol::Dhcp).await
            }
            Setting::Mtu(_) => links.reshape(link, None, self.own_mtu).await,
            Setting::StaticRoute(route) => {
                links.remove_route(link, route, plan.metric(), RouteProtocol::Static).await
            }
            Setting::LeasedRoute(route) => {
                links.remove_route(link, route, plan.metric(), RouteProtocol::Dhcp).await
            }
        }
    }
}

async fn advertisement(routers: Option<&Listener>) -> Input {
    if let Some(routers) = routers {
        match routers.receive_with_contents().await {
            Ok((advertisement, contents)) => return Input::Advertisement(advertisement, contents),
            Err(error) => warn!(%error, "routers are not heard"),
        }
    }
    std::future::pending().await
}

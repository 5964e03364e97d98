//! The life of one link: shaped, up, addresses, routes, a lease that is renewed.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rtnetlink::packet_route::route::RouteProtocol;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::{info, warn};

use super::learned::{Facts, Learned, Source};
use super::running::Plan;
use super::{LinkEvent, NetworkPaths, NetworkUpError, Online};
use crate::dhcp;
use crate::file::{NetworkFile, Prefix, StaticRoute};
use crate::links::{Link, Links, NetworkError};
use crate::ra::Listener;
use crate::routes::greet;
use crate::{Lease, LeaseRoute, LeaseStore};

/// How long a cable may take.
const CARRIER: Duration = Duration::from_secs(10);
/// The same once nothing waits for it: the longer it may take, the less often it is looked for.
const FURTHER_CARRIER: Duration = Duration::from_secs(1000);
/// How long a server may take before the last lease, or nothing, has to do.
const LEASE: Duration = Duration::from_secs(30);
/// The same while a lease of the boot before still holds.
const LEASE_KNOWN: Duration = Duration::from_secs(8);
const BETWEEN_TRIES: Duration = Duration::from_secs(10);
/// What the kernel refuses so often, it refuses for a reason that lasts until the lease is renewed.
const APPLY_TRIES: u32 = 3;

/// How often a VLAN looks whether its parent's task has brought that up, and the pause between.
const PARENT: (u32, Duration) = (500, Duration::from_millis(10));

/// One link and what is to become of it.
pub(super) struct Managed {
    pub(super) links: Links,
    pub(super) link: Link,
    pub(super) file: NetworkFile,
    pub(super) learned: Arc<Learned>,
    leases: LeaseStore,
    /// None for a link that a boot does not wait for.
    sender: Option<mpsc::Sender<LinkEvent>>,
}

/// Runs for ever.
pub(super) async fn run(
    plan: Plan,
    learned: Arc<Learned>,
    places: NetworkPaths,
    sender: mpsc::Sender<LinkEvent>,
) {
    let links = match Links::connect() {
        Ok(links) => links,
        Err(error) => return drop(sender.send(LinkEvent::Problem(error.into())).await),
    };
    let leases = LeaseStore::new(&places.leases);
    let Plan { link, mut file, without_carrier, controller, is_auxiliary } = plan;
    if controller.is_some() {
        // They were set before it became a port.
        (file.mac, file.mtu) = (None, None);
    }
    let sender = (!is_auxiliary).then_some(sender);
    let mut managed = Managed { links, link, file, learned, leases, sender };
    // Before the link is up, so that the first advertisement is heard.
    let routers = if managed.listens() { Listener::open(&managed.link.name).ok() } else { None };
    while let Err(error) = managed.prepare().await {
        warn!(link = managed.link.name, %error, "link not prepared");
        managed.say(LinkEvent::Problem(error.into())).await;
        sleep(BETWEEN_TRIES).await;
    }
    if controller.is_some() && is_auxiliary {
        return;
    }
    if !without_carrier && !managed.wait_for_carrier(CARRIER).await {
        managed.say(LinkEvent::Problem(NetworkUpError::NoCarrier(managed.link.name.clone()))).await;
        // A cable that is plugged in later is as good.
        while !managed.wait_for_carrier(FURTHER_CARRIER).await {}
    }
    let managed = managed;
    tokio::join!(managed.declared(), managed.leased(), managed.routed(routers));
}

/// Removes the static routes and addresses of a link's old plan that its new one does not have.
pub(super) async fn withdraw(links: &Links, old: &Plan, new: Option<&Plan>) {
    // The link itself may be gone.
    for route in old.file.routes.iter().filter(|it| new.is_none_or(|new| !new.file.routes.contains(it))) {
        let _ = links.remove_route(&old.link, route, 100 + old.link.index, RouteProtocol::Static).await;
    }
    for address in
        old.file.addresses.iter().filter(|it| new.is_none_or(|new| !new.file.addresses.contains(it)))
    {
        let _ = links.remove_address(&old.link, address.prefix.address).await;
    }
}

impl Managed {
    fn listens(&self) -> bool {
        self.file.accept_ra != Some(false)
    }

    /// The receiver may be gone.
    async fn say(&self, news: LinkEvent) {
        if let Some(sender) = &self.sender {
            let _ = sender.send(news).await;
        }
    }

    pub(super) async fn online(&self, address: IpAddr, prefix: u8) {
        let link = self.link.name.clone();
        self.say(LinkEvent::Online(Online { link, address, prefix })).await;
    }

    async fn prepare(&mut self) -> Result<(), NetworkError> {
        let ipv6 = Path::new("/proc/sys/net/ipv6/conf").join(&self.link.name);
        let mut settings = vec![("addr_gen_mode", if self.file.link_local { "0" } else { "1" })];
        match self.file.accept_ra {
            // Also when the machine forwards packets for its containers.
            Some(true) => settings.push(("accept_ra", "2")),
            Some(false) => settings.push(("accept_ra", "0")),
            None => {}
        }
        for (name, value) in settings {
            // A kernel without IPv6 has none of these.
            if let Err(error) = fs::write(ipv6.join(name), value) {
                tracing::debug!(link = self.link.name, name, %error, "not set");
            }
        }
        if self.file.mac.is_some() {
            // A plan does not hold the current address of such a link.
            let current = self.links.list().await?.into_iter().find(|it| it.index == self.link.index);
            self.link.mac = current.map(|it| it.mac).unwrap_or_default();
        }
        self.links.reshape(&self.link, self.file.mac.as_deref(), self.file.mtu).await?;
        if let Some(mac) = &self.file.mac {
            self.link.mac.clone_from(mac);
        }
        // What an earlier configuration left.
        self.links.remove_routes(&self.link).await?;
        let mut keep = self.static_ipv4();
        keep.extend(self.last_leased());
        self.links.remove_other_ipv4(&self.link, &keep).await?;
        for _ in 0..PARENT.0 {
            match self.links.set_up(&self.link).await {
                Err(NetworkError::Request { source: rtnetlink::Error::NetlinkError(error), .. })
                    if error.raw_code() == -libc::ENETDOWN =>
                {
                    sleep(PARENT.1).await
                }
                other => return other,
            }
        }
        self.links.set_up(&self.link).await
    }

    fn last_leased(&self) -> Option<Ipv4Addr> {
        self.leases.load(&self.link.name).filter(|_| self.file.dhcp4).map(|lease| lease.address)
    }

    /// Only a lease's own address is removed: a unit may have added others with `ip`.
    async fn give_up(&self, address: Ipv4Addr) {
        if !self.static_ipv4().contains(&address)
            && let Err(error) = self.links.remove_address(&self.link, address.into()).await
        {
            warn!(link = self.link.name, %error, "address not removed");
        }
    }

    async fn wait_for_carrier(&self, limit: Duration) -> bool {
        self.links.wait_for_carrier(&self.link, limit).await.unwrap_or(false)
    }

    fn static_ipv4(&self) -> Vec<Ipv4Addr> {
        let addresses = self.file.addresses.iter().map(|address| address.prefix.address);
        addresses
            .filter_map(|address| match address {
                IpAddr::V4(v4) => Some(v4),
                IpAddr::V6(_) => None,
            })
            .collect()
    }

    /// What the file declares, whatever servers and routers announce.
    async fn declared(&self) {
        let file = &self.file;
        let facts = Facts {
            dns: file.dns.clone(),
            domains: file.domains.clone(),
            ntp: file.ntp.clone(),
            hostname: None,
        };
        if facts != Facts::default() {
            self.learned.note(Source::File, &self.link.name, facts);
        }
        let mut first = None;
        for address in &file.addresses {
            let prefix = address.prefix;
            match self.links.add_static_address(&self.link, address).await {
                Ok(()) => first = first.or(Some(prefix)),
                Err(error) => warn!(link = self.link.name, %error, "address not set"),
            }
        }
        for route in &file.routes {
            let metric = 100 + self.link.index;
            if let Err(error) = self.links.add_route(&self.link, route, metric, RouteProtocol::Static).await {
                warn!(link = self.link.name, %error, "route not set");
            }
        }
        if let Some(prefix) = first {
            let router =
                file.routes.iter().find(|route| route.destination.is_none()).and_then(|it| it.gateway);
            if let Some(router) = router {
                greet(prefix.address, router);
            }
            self.online(prefix.address, prefix.bits).await;
        } else if !file.dhcp4 && file.accept_ra == Some(false) {
            // A link without any address is as online as it will be.
            self.online(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0).await;
        }
    }

    /// A lease, for ever.
    async fn leased(&self) {
        if !self.file.dhcp4 {
            return;
        }
        let name = self.name();
        let (mut routes, mut held) = (Vec::new(), self.last_leased());
        loop {
            let mut lease = self.obtain(name.as_deref()).await;
            let lost = loop {
                if let Some(old) = held.replace(lease.address).filter(|old| *old != lease.address) {
                    self.give_up(old).await;
                }
                for _ in 0..APPLY_TRIES {
                    match self.apply(&lease, &mut routes).await {
                        Ok(()) => {
                            self.online(IpAddr::V4(lease.address), lease.prefix).await;
                            break;
                        }
                        Err(error) => {
                            warn!(link = self.link.name, %error, "lease not applied");
                            self.say(LinkEvent::Problem(error.into())).await;
                            sleep(BETWEEN_TRIES).await;
                        }
                    }
                }
                if let Err(error) = self.leases.save(&self.link.name, &lease) {
                    warn!(link = self.link.name, %error, "lease not kept for the next boot");
                }
                let age = lease.age_at(dhcp::now()).min(lease.duration);
                match dhcp::hold(&self.link, &lease, age, name.as_deref()).await {
                    Ok(fresh) => {
                        if fresh.address != lease.address {
                            info!(link = self.link.name, address = %fresh.address, "address changed");
                        }
                        lease = fresh;
                    }
                    Err(lost) => break lost,
                }
            };
            // Another host may have it now.
            warn!(link = self.link.name, address = %lease.address, reason = %lost, "address given up");
            self.leases.forget(&self.link.name);
            routes.clear();
            self.give_up(lease.address).await;
            self.learned.note(Source::Dhcp, &self.link.name, Facts::default());
        }
    }

    /// The first lease, or one after the last was lost.
    async fn obtain(&self, name: Option<&str>) -> Lease {
        loop {
            let known = self.leases.load(&self.link.name);
            let holds = known.as_ref().is_some_and(|lease| lease.holds_at(dhcp::now()));
            let limit = if holds { LEASE_KNOWN } else { LEASE };
            match (dhcp::acquire(&self.link, known.as_ref(), name, limit).await, known) {
                (Ok(lease), _) => return lease,
                (Err(error), Some(known)) if holds => {
                    warn!(link = self.link.name, %error, address = %known.address, "the last lease still holds");
                    return known;
                }
                (Err(error), _) => {
                    warn!(link = self.link.name, %error, "no lease yet");
                    self.say(LinkEvent::Problem(error.into())).await;
                    sleep(BETWEEN_TRIES).await;
                }
            }
        }
    }

    fn name(&self) -> Option<String> {
        let dhcp = &self.file.dhcp;
        let own = || {
            let name = nix::unistd::gethostname().ok()?.into_string().ok()?;
            // What every machine is called before it has a name says nothing.
            (!["", "localhost", "(none)"].contains(&name.as_str()) && crate::is_name(&name)).then_some(name)
        };
        if dhcp.send_hostname { dhcp.hostname.clone().or_else(own) } else { None }
    }

    /// `routes` are those of the lease before, and then of this one.
    async fn apply(&self, lease: &Lease, routes: &mut Vec<StaticRoute>) -> Result<(), NetworkError> {
        let dhcp = &self.file.dhcp;
        let address = IpAddr::V4(lease.address);
        self.links.add_address(&self.link, address, lease.prefix).await?;
        if let Some(mtu) = lease.mtu.filter(|mtu| dhcp.use_mtu && *mtu >= 576) {
            self.links.reshape(&self.link, None, Some(mtu.into())).await?;
        }
        let metric = dhcp.route_metric.unwrap_or(100 + self.link.index);
        let wanted = if dhcp.use_routes { routes_of(lease) } else { Vec::new() };
        for old in routes.iter().filter(|old| !wanted.contains(old)) {
            // One that went with its address is gone already.
            let _ = self.links.remove_route(&self.link, old, metric, RouteProtocol::Dhcp).await;
        }
        routes.clone_from(&wanted);
        for route in &wanted {
            self.links.add_route(&self.link, route, metric, RouteProtocol::Dhcp).await?;
        }
        if let Some(router) = lease.router.filter(|_| dhcp.use_routes) {
            greet(address, router.into());
        }
        let facts = Facts {
            dns: lease.dns.iter().filter(|_| dhcp.use_dns).copied().map(IpAddr::V4).collect(),
            domains: lease.domain.iter().filter(|_| dhcp.use_domains).cloned().collect(),
            ntp: lease.ntp.iter().filter(|_| dhcp.use_ntp).map(ToString::to_string).collect(),
            hostname: lease.hostname.clone().filter(|_| dhcp.use_hostname),
        };
        self.learned.note(Source::Dhcp, &self.link.name, facts);
        Ok(())
    }
}

/// Networks on the link first: gateways may be in them.
fn routes_of(lease: &Lease) -> Vec<StaticRoute> {
    let source = Some(IpAddr::V4(lease.address));
    // A gateway outside of the network is reached all the same: clouds hand out /32.
    let through = |gateway: Ipv4Addr| StaticRoute {
        source,
        on_link: !lease.is_near(gateway) || lease.prefix == 32,
        ..StaticRoute::default_through(gateway.into())
    };
    let (near, far): (Vec<&LeaseRoute>, Vec<&LeaseRoute>) =
        lease.routes.iter().partition(|route| route.gateway.is_unspecified());
    let further = near.into_iter().chain(far).map(|route| {
        let destination = Some(Prefix { address: route.destination.into(), bits: route.prefix });
        let to = through(route.gateway);
        if route.gateway.is_unspecified() {
            StaticRoute { destination, gateway: None, on_link: false, ..to }
        } else {
            StaticRoute { destination, ..to }
        }
    });
    further.chain(lease.router.map(through)).collect()
}

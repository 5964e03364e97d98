//! Derives a link's kernel settings, and its DNS and time settings, from its file and leases.

use std::net::{IpAddr, Ipv4Addr};

use crate::dhcp6::message::Answer;
use crate::file::{DhcpSettings, NetworkFile, Prefix, StaticAddress, StaticRoute};
use crate::lease::Grant;
use crate::manager::learned::Facts;
use crate::{Lease, LeaseRoute};

/// The minimum MTU. Every IPv4 host must accept packets of this size.
const SMALLEST_MTU: u16 = 576;
/// The penalty added to the route metrics of an unconfirmed lease.
pub(crate) const DOUBTED_METRIC: u32 = 1_000_000;

/// One setting of a link in the kernel, such as an address or a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Setting {
    Address(StaticAddress),
    Mtu(u32),
    StaticRoute(StaticRoute),
    LeasedRoute(StaticRoute),
    /// A route from a lease that is unconfirmed, or whose link is unplugged. The route ranks behind the routes of other
    /// links.
    DoubtedRoute(StaticRoute),
    /// The route to the subnet of a lease that is unconfirmed, or whose link is unplugged. The route ranks behind the
    /// routes of other links.
    DoubtedNetwork(Prefix),
}

impl Setting {
    pub(super) fn plain_address(address: IpAddr, bits: u8) -> Self {
        Self::Address(StaticAddress::plain(Prefix { address, bits }))
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Address(address) => Some(address.prefix.address),
            Self::Mtu(_)
            | Self::StaticRoute(_)
            | Self::LeasedRoute(_)
            | Self::DoubtedRoute(_)
            | Self::DoubtedNetwork(_) => None,
        }
    }
}

/// Returns the link's settings in an order in which they can be added. Static routes come last, because they may depend
/// on a leased address.
pub(super) fn settings(
    file: &NetworkFile,
    grant: Option<&Grant>,
    is_doubted: bool,
    answer: Option<&Answer>,
) -> Vec<Setting> {
    let mut settings: Vec<Setting> = file.addresses.iter().cloned().map(Setting::Address).collect();
    for setting in grant.into_iter().flat_map(|grant| leased(&grant.lease, &file.dhcp)) {
        match setting {
            Setting::Address(StaticAddress { prefix, .. }) if is_doubted => {
                settings.extend([setting, Setting::DoubtedNetwork(prefix)])
            }
            Setting::LeasedRoute(route) if is_doubted => {
                let metric = route.metric.map(|metric| metric.saturating_add(DOUBTED_METRIC));
                settings.push(Setting::DoubtedRoute(StaticRoute { metric, ..route }));
            }
            other => settings.push(other),
        }
    }
    let granted = answer.into_iter().flat_map(|answer| &answer.addresses);
    settings.extend(granted.map(|it| Setting::plain_address(it.address.into(), 128)));
    settings.extend(file.routes.iter().cloned().map(Setting::StaticRoute));
    settings
}

pub(super) fn leased(lease: &Lease, dhcp: &DhcpSettings) -> Vec<Setting> {
    let mut settings = vec![Setting::plain_address(lease.address.into(), lease.prefix)];
    if let (true, Some(mtu @ SMALLEST_MTU..)) = (dhcp.use_mtu, lease.mtu) {
        settings.push(Setting::Mtu(mtu.into()));
    }
    if dhcp.use_routes {
        let routes =
            routes_of(lease).into_iter().map(|route| StaticRoute { metric: dhcp.route_metric, ..route });
        settings.extend(routes.map(Setting::LeasedRoute));
    }
    settings
}

pub(super) fn file_facts(file: &NetworkFile) -> Option<Facts> {
    let facts = Facts {
        dns: file.dns.clone(),
        domains: file.domains.clone(),
        ntp: file.ntp.clone(),
        ..Facts::default()
    };
    (facts != Facts::default()).then_some(facts)
}

pub(super) fn dhcp_facts(Grant { lease, search }: &Grant, dhcp: &DhcpSettings) -> Facts {
    Facts {
        dns: only_if(dhcp.use_dns, lease.dns.iter().copied().map(IpAddr::V4).collect()),
        domains: only_if(dhcp.use_domains, search.iter().chain(&lease.domain).cloned().collect()),
        ntp: only_if(dhcp.use_ntp, lease.ntp.iter().map(ToString::to_string).collect()),
        hostname: only_if(dhcp.use_hostname, lease.hostname.clone()),
        ..Facts::default()
    }
}

pub(super) fn dhcp6_facts(answer: &Answer, file: &NetworkFile) -> Facts {
    Facts {
        dns: only_if(file.dhcp6.use_dns, answer.dns.clone()),
        domains: only_if(file.dhcp.use_domains, answer.domains.clone()),
        ntp: only_if(file.dhcp6.use_ntp, answer.ntp.iter().map(ToString::to_string).collect()),
        ..Facts::default()
    }
}

pub(super) fn only_if<T: Default>(is_used: bool, value: T) -> T {
    if is_used { value } else { T::default() }
}

/// Returns a lease's routes. On-link routes come first, since the gateways of other routes may depend on them.
fn routes_of(lease: &Lease) -> Vec<StaticRoute> {
    let source = Some(IpAddr::V4(lease.address));
    // A gateway outside the leased subnet is marked as on-link, because clouds hand out /32 addresses.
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

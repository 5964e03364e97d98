//! Adds and removes the routes that leases and files request.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use futures_util::TryStreamExt as _;
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteScope};

use crate::file::{Prefix, StaticRoute};
use crate::links::{Link, Links, NetworkError};
use crate::ra;

/// The metric that the kernel gives to the prefixes of a link.
const PREFIX_METRIC: u32 = 256;
/// The metric that matches every metric in a request to remove a route.
const ANY_METRIC: u32 = 0;

impl Links {
    /// Adds `route` on `link`. `metric` applies unless the route has its own; the lowest metric wins.
    pub async fn add_route(
        &self,
        link: &Link,
        route: &StaticRoute,
        metric: u32,
        protocol: RouteProtocol,
    ) -> Result<(), NetworkError> {
        let added = self.handle.route().replace(message(link, route, metric, protocol)).execute().await;
        added.map_err(|source| NetworkError::Request { what: describe(link, route), source })
    }

    /// Undoes [`Links::add_route`].
    pub async fn remove_route(
        &self,
        link: &Link,
        route: &StaticRoute,
        metric: u32,
        protocol: RouteProtocol,
    ) -> Result<(), NetworkError> {
        let gone = self.handle.route().del(message(link, route, metric, protocol)).execute().await;
        gone.map_err(|source| NetworkError::Request {
            what: format!("forget the {}", describe(link, route)),
            source,
        })
    }

    /// Removes a route that the kernel took from an advertisement.
    pub(crate) async fn remove_advertised(&self, link: &Link, route: ra::Route) -> Result<(), NetworkError> {
        let (metric, protocol) = match route.router {
            Some(_) => (ANY_METRIC, RouteProtocol::Ra),
            None => (PREFIX_METRIC, RouteProtocol::Unspec),
        };
        let route = StaticRoute {
            destination: Some(Prefix { address: route.network.into(), bits: route.bits }),
            gateway: route.router.map(IpAddr::V6),
            metric: None,
            source: None,
            on_link: false,
            mtu: None,
        };
        self.remove_route(link, &route, metric, protocol).await
    }

    /// Removes the IPv4 routes that [`Links::add_route`] added on `link`.
    pub async fn remove_routes(&self, link: &Link) -> Result<(), NetworkError> {
        let request = self.handle.route().dump().match_family(AddressFamily::Inet);
        let failed = |source| NetworkError::Request { what: "list the routes".to_owned(), source };
        let one = self.dumps.lock().await;
        let all: Vec<RouteMessage> = request.execute().try_collect().await.map_err(failed)?;
        drop(one);
        for message in all {
            let ours = matches!(message.header.protocol, RouteProtocol::Dhcp | RouteProtocol::Static)
                && message.attributes.contains(&RouteAttribute::Oif(link.index));
            if ours {
                let what = format!("forget an old route on {}", link.name);
                let gone = self.handle.route().del(message).execute().await;
                gone.map_err(|source| NetworkError::Request { what, source })?;
            }
        }
        Ok(())
    }
}

fn message(link: &Link, route: &StaticRoute, metric: u32, protocol: RouteProtocol) -> RouteMessage {
    let metric = route.metric.unwrap_or(metric);
    if route.is_ipv4().unwrap_or(true) {
        ipv4(link, route, metric, protocol)
    } else {
        ipv6(link, route, metric, protocol)
    }
}

fn describe(link: &Link, route: &StaticRoute) -> String {
    match (route.destination, route.gateway) {
        (None, Some(gateway)) => format!("route through {gateway} on {}", link.name),
        (Some(to), _) => format!("route to {}/{} on {}", to.address, to.bits, link.name),
        (None, None) => format!("route through {}", link.name),
    }
}

fn ipv4(link: &Link, route: &StaticRoute, metric: u32, protocol: RouteProtocol) -> RouteMessage {
    let mut builder = RouteMessageBuilder::<Ipv4Addr>::new_static()
        .output_interface(link.index)
        .priority(metric)
        .protocol(protocol);
    if let Some(IpAddr::V4(gateway)) = route.gateway {
        builder = builder.gateway(gateway);
    } else {
        builder = builder.scope(RouteScope::Link);
    }
    if let Some((IpAddr::V4(address), bits)) = route.destination.map(|to| (to.address, to.bits)) {
        builder = builder.destination_prefix(network(address, bits), bits);
    }
    if let Some(IpAddr::V4(source)) = route.source {
        builder = builder.pref_source(source);
    }
    if route.on_link {
        builder = builder.onlink();
    }
    with_mtu(builder.build(), route.mtu)
}

fn ipv6(link: &Link, route: &StaticRoute, metric: u32, protocol: RouteProtocol) -> RouteMessage {
    let mut builder = RouteMessageBuilder::<Ipv6Addr>::new_static()
        .output_interface(link.index)
        .priority(metric)
        .protocol(protocol);
    if let Some(IpAddr::V6(gateway)) = route.gateway {
        builder = builder.gateway(gateway);
    }
    if let Some((IpAddr::V6(address), bits)) = route.destination.map(|to| (to.address, to.bits)) {
        let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
        builder = builder.destination_prefix(Ipv6Addr::from(u128::from(address) & mask), bits);
    }
    if let Some(IpAddr::V6(source)) = route.source {
        builder = builder.pref_source(source);
    }
    if route.on_link {
        builder = builder.onlink();
    }
    with_mtu(builder.build(), route.mtu)
}

/// Clears the host bits of an address. The kernel rejects destinations that have any set.
fn network(address: Ipv4Addr, bits: u8) -> Ipv4Addr {
    let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
    Ipv4Addr::from(u32::from(address) & mask)
}

fn with_mtu(mut message: RouteMessage, mtu: Option<u32>) -> RouteMessage {
    if let Some(mtu) = mtu {
        message.attributes.push(RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)]));
    }
    message
}

/// Sends one packet to the gateway's discard port, so that the machine and the gateway learn each other's hardware
/// address. The first client that connects through the gateway then need not wait for address resolution.
pub(crate) fn greet(from: IpAddr, router: IpAddr) {
    if let Ok(socket) = UdpSocket::bind(SocketAddr::from((from, 0))) {
        let _ = socket.send_to(&[0], SocketAddr::from((router, 9)));
    }
}

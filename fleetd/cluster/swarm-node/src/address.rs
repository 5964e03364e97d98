//! Resolves `--listen-addr`, `--advertise-addr` and `--data-path-addr`. Each flag takes an IP address or an interface
//! name.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use nix::net::if_::InterfaceFlags;
use serde::{Deserialize, Serialize};

use crate::wire::EntryRequest;

/// The default port of a swarm.
pub const DEFAULT_PORT: u16 = 2377;

/// The address that the NAT networks of QEMU and VirtualBox give to every machine. Other machines cannot reach it.
pub(crate) const BEHIND_NAT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 15));

/// Where a standalone node listens and is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    pub listen: SocketAddr,
    pub advertise: SocketAddr,
    pub data_path: IpAddr,
}

/// One address of the host.
struct Interface {
    name: String,
    address: IpAddr,
    /// Whether the interface is neither loopback nor a bridge of the engine.
    external: bool,
    /// Whether the interface is backed by a device, such as a network card, rather than being purely virtual.
    physical: bool,
}

impl Addresses {
    /// Resolves the addresses in a request, filling in defaults. By default, a joining node advertises the local
    /// address from which it reaches its manager.
    ///
    /// # Errors
    /// An address cannot be resolved. The messages match Docker's, because Docker's client recognises some of them and
    /// adds a hint.
    pub async fn resolve(request: &EntryRequest) -> Result<Self> {
        let mut towards_manager = None;
        for manager in &request.remote_addrs {
            towards_manager = towards_manager.or(source_towards(split(manager)?.0).await);
        }
        let mut addresses = Self::choose(request, &interfaces()?, towards_manager)?;
        if addresses.listen.port() == 0 {
            addresses.listen = std::net::TcpListener::bind(addresses.listen)?.local_addr()?;
        }
        if addresses.advertise.port() == 0 {
            addresses.advertise.set_port(addresses.listen.port());
        }
        Ok(addresses)
    }

    /// The names in the node's certificate.
    #[must_use]
    pub fn names(&self) -> [String; 2] {
        [self.advertise.ip().to_string(), "127.0.0.1".to_owned()]
    }

    fn choose(request: &EntryRequest, host: &[Interface], towards_manager: Option<IpAddr>) -> Result<Self> {
        const OPTIONAL_PORT: &str = "IP address or network interface (with optional port number)";
        if request.listen_addr.is_empty() {
            bail!("invalid ListenAddr \"\": invalid empty address");
        }
        let (name, port) = split(&request.listen_addr).context("invalid ListenAddr")?;
        let listen = named(if name.is_empty() { "0.0.0.0" } else { name }, host)?;
        let listen = listen.with_context(|| format!("listen address must be an {OPTIONAL_PORT}"))?;
        let listen = SocketAddr::new(listen, port.unwrap_or(DEFAULT_PORT));
        let specified = |name| anyhow::Ok(named(name, host)?.filter(|it| !it.is_unspecified()));
        let (name, port) = split(&request.advertise_addr).context("invalid AdvertiseAddr")?;
        let advertise = match name {
            "" if !listen.ip().is_unspecified() => listen.ip(),
            "" => towards_manager.map_or_else(|| sole_address(host), Ok)?,
            name => specified(name)?
                .with_context(|| format!("advertise address must be a non-zero {OPTIONAL_PORT}"))?,
        };
        let data_path = match request.data_path_addr.as_str() {
            "" => advertise,
            name => specified(name)?
                .context("data path address must be a non-zero IP address or network interface (without a port number)")?,
        };
        Ok(Self { listen, advertise: SocketAddr::new(advertise, port.unwrap_or(listen.port())), data_path })
    }
}

/// An IPv4 address of the host that is not on the loopback interface.
pub(crate) struct Network {
    pub(crate) interface: String,
    pub(crate) address: Ipv4Addr,
    /// The broadcast address. It is `None` for a /32 address and on the engine's default bridges.
    pub(crate) broadcast: Option<Ipv4Addr>,
}

pub(crate) fn networks() -> std::io::Result<Vec<Network>> {
    let convert = |entry: nix::ifaddrs::InterfaceAddress| {
        let interface = entry.interface_name;
        let address = entry.address?.as_sockaddr_in()?.ip();
        let last = address | !entry.netmask?.as_sockaddr_in()?.ip();
        let broadcast = (last != address && !interface.starts_with("docker")).then_some(last);
        Some(Network { interface, address, broadcast })
    };
    let all = nix::ifaddrs::getifaddrs()?;
    Ok(all.filter(|entry| !entry.flags.contains(InterfaceFlags::IFF_LOOPBACK)).filter_map(convert).collect())
}

pub(crate) fn own_addresses() -> Result<Vec<IpAddr>> {
    Ok(interfaces()?.iter().map(|it| it.address).collect())
}

/// Returns a hint to append to the error when a manager cannot be reached. The hint is empty unless this host is a
/// virtual machine behind NAT.
#[must_use]
pub fn advice() -> &'static str {
    if own_addresses().is_ok_and(|all| all.contains(&BEHIND_NAT)) {
        ". QEMU machines reach each other if both are in one cluster or on `--qemu-network shared`"
    } else {
        ""
    }
}

/// A manager's address as `host:port`.
///
/// # Errors
/// Fails if the port is not a number.
pub fn with_port(address: &str) -> Result<String> {
    let (host, port) = split(address)?;
    let port = port.unwrap_or(DEFAULT_PORT);
    Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

fn split(address: &str) -> Result<(&str, Option<u16>)> {
    let address = address.trim().trim_start_matches("tcp://");
    let bare = address.trim_matches(['[', ']']);
    match address.rsplit_once(':') {
        Some((host, port)) if bare.parse::<IpAddr>().is_err() => {
            let port = port.parse().ok().with_context(|| format!("{address:?}: invalid port {port:?}"))?;
            Ok((host.trim_matches(['[', ']']), Some(port)))
        }
        _ => Ok((bare, None)),
    }
}

fn named(name: &str, host: &[Interface]) -> Result<Option<IpAddr>> {
    let own = preferring(host.iter().filter(|it| it.name == name).collect(), |it| it.address.is_ipv4());
    match own[..] {
        [] => Ok(name.parse().ok()),
        [one] => Ok(Some(one.address)),
        [a, b, ..] => bail!("interface {name} has more than one address ({} and {})", a.address, b.address),
    }
}

fn sole_address(host: &[Interface]) -> Result<IpAddr> {
    const SEVERAL: &str =
        "could not choose an IP address to advertise since this system has multiple addresses";
    let external = preferring(host.iter().filter(|it| it.external).collect(), |it| it.physical);
    let external = preferring(external, |it| it.address.is_ipv4());
    match preferring(external, |it| it.address != BEHIND_NAT)[..] {
        [] => bail!("could not find the system's IP address"),
        [one] => Ok(one.address),
        [a, b, ..] if a.name == b.name => {
            bail!("{SEVERAL} on interface {} ({} and {})", a.name, a.address, b.address)
        }
        [a, b, ..] => bail!(
            "{SEVERAL} on different interfaces ({} on {} and {} on {})",
            a.address,
            a.name,
            b.address,
            b.name
        ),
    }
}

fn preferring(mut all: Vec<&Interface>, is_better: fn(&Interface) -> bool) -> Vec<&Interface> {
    if all.iter().any(|it| is_better(it)) {
        all.retain(|it| is_better(it));
    }
    all
}

/// Returns the names of the interfaces through which other hosts may reach this one.
pub(crate) fn external_interfaces() -> Vec<String> {
    let all = interfaces().inspect_err(|error| tracing::warn!(%error, "no interfaces")).unwrap_or_default();
    all.into_iter().filter(|it| it.external && it.address.is_ipv4()).map(|it| it.name).collect()
}

fn interfaces() -> Result<Vec<Interface>> {
    let convert = |it: nix::ifaddrs::InterfaceAddress| {
        if it.interface_name == floating_core::LABEL {
            return None;
        }
        let name = it.interface_name;
        let socket = it.address?;
        let v6 = socket.as_sockaddr_in6().map(|it| it.ip()).filter(|it| !it.is_unicast_link_local());
        let address = socket.as_sockaddr_in().map(|it| IpAddr::V4(it.ip())).or(v6.map(IpAddr::V6))?;
        let engines = name.starts_with("docker") || name.starts_with("br-");
        let external = it.flags.contains(InterfaceFlags::IFF_UP) && !address.is_loopback() && !engines;
        let physical = Path::new("/sys/class/net").join(&name).join("device").exists();
        Some(Interface { name, address, external, physical })
    };
    Ok(nix::ifaddrs::getifaddrs().context("could not list network interfaces")?.filter_map(convert).collect())
}

/// Returns the local source address for reaching `host`. The address is found by connecting a datagram socket, which
/// sends no packet.
async fn source_towards(host: &str) -> Option<IpAddr> {
    let target = *kv_client::resolve::lookup(host).await.ok()?.first()?;
    let any = if target.is_ipv4() { IpAddr::from([0u8; 4]) } else { IpAddr::from([0u8; 16]) };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, DEFAULT_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_address_is_completed_or_refused() {
        let host =
            [("eth0", "10.0.0.1"), ("eth0", "fd00::1"), ("eth1", "10.0.1.1")].map(|(name, address)| {
                Interface {
                    name: name.into(),
                    address: address.parse().unwrap(),
                    external: true,
                    physical: true,
                }
            });
        for (listen, advertise, interfaces, expected) in [
            ("0.0.0.0:2377", "", 2, "10.0.0.1:2377"),
            (":4000", "eth1", 3, "10.0.1.1:4000"),
            ("eth0", "", 3, "10.0.0.1:2377"),
            ("[::]:5", "fd00::1", 3, "[fd00::1]:5"),
            ("0.0.0.0", "[fd00::1]:7", 3, "[fd00::1]:7"),
            ("0.0.0.0", "", 3, "could not choose an IP address to advertise"),
            ("0.0.0.0", "", 0, "could not find the system's IP address"),
            ("0.0.0.0", "0.0.0.0", 3, "advertise address must be"),
            ("eth9", "", 3, "listen address must be"),
            ("eth0:70000", "", 3, "invalid ListenAddr"),
        ] {
            let request = EntryRequest {
                listen_addr: listen.into(),
                advertise_addr: advertise.into(),
                ..Default::default()
            };
            let chosen = Addresses::choose(&request, &host[..interfaces], None);
            let chosen = chosen.map_or_else(|error| error.to_string(), |it| it.advertise.to_string());
            assert!(chosen.starts_with(expected), "{listen} {advertise}: {chosen}");
        }
    }
}

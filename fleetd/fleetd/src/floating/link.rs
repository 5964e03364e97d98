//! Finds the network interface whose subnet contains a floating address, and opens packet sockets on it.

use std::net::Ipv4Addr;
use std::num::NonZeroU32;
use std::os::fd::{AsRawFd as _, OwnedFd};

use anyhow::{Context as _, Result, bail, ensure};
use floating_core::LABEL;
use floating_core::election::{Heard, Message, TICK};
use floating_core::frame::{self, Station};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, bind};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, socket_with};

/// The number of probes that must go unanswered before a new address counts as free.
const PROBES: usize = 5;
/// The maximum number of frames that one tick reads from a socket.
const MAX_FRAMES: usize = 1024;

/// Checks that this machine could hold the address, and that no other host already answers for it. The error says which
/// check failed.
pub(crate) async fn check_free(address: Ipv4Addr) -> Result<()> {
    let link = Link::find(address, Vec::new()).await?;
    let sockets = Sockets::open(&link)?;
    for _ in 0..PROBES {
        sockets.send(&link, Message::Probe);
        tokio::time::sleep(TICK).await;
        for heard in sockets.receive(&link) {
            if let Heard::InUse(mac) = heard {
                bail!("{address} is in use by the host {mac}");
            }
        }
    }
    Ok(())
}

pub(super) struct Link {
    card: LinkAddr,
    pub(super) station: Station,
    /// Whether the kernel has the floating address.
    pub(super) has_address: bool,
}

impl Link {
    pub(super) async fn find(address: Ipv4Addr, managers: Vec<Ipv4Addr>) -> Result<Self> {
        // Listing the interfaces blocks while the kernel sets up a container's network.
        tokio::task::spawn_blocking(move || Self::find_blocking(address, managers)).await?
    }

    fn find_blocking(address: Ipv4Addr, managers: Vec<Ipv4Addr>) -> Result<Self> {
        let all: Vec<_> = getifaddrs().context("could not list the network interfaces")?.collect();
        let present: Vec<_> =
            all.iter().filter(|it| Subnet::of(it).is_some_and(|it| it.own == address)).collect();
        ensure!(present.iter().all(|it| it.interface_name == LABEL), "{address} is a manager's own address");
        let connected =
            all.iter().filter(|it| is_connected(it.flags) && !it.interface_name.starts_with("docker"));
        let mut subnets =
            connected.filter_map(|it| Some((it.interface_name.split(':').next()?, Subnet::of(it)?)));
        let Some((name, subnet)) = subnets.find(|(_, subnet)| subnet.has_host(address)) else {
            bail!("{address} is not a host address of a network to which the manager is connected");
        };
        for scope in ["all", name] {
            let value = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{scope}/arp_ignore"));
            if value.is_ok_and(|value| value.trim() != "0") {
                bail!(
                    "the manager would not answer for {address}: set net.ipv4.conf.{scope}.arp_ignore to 0"
                );
            }
        }
        let hardware = |it: &InterfaceAddress| it.address?.as_link_addr().copied();
        let card = all.iter().filter(|it| it.interface_name == name).find_map(hardware);
        let Some((card, mac)) =
            card.filter(|card| card.halen() == 6).and_then(|card| Some((card, card.addr()?)))
        else {
            bail!("{name} is not an Ethernet interface");
        };
        let mut station = Station::new(mac.into(), subnet.own, address);
        station.cards = all.iter().filter_map(|it| Some(hardware(it)?.addr()?.into())).collect();
        station.witnesses = managers;
        station.witnesses.extend(routers(&std::fs::read_to_string("/proc/net/route").unwrap_or_default()));
        station.witnesses.retain(|witness| subnet.has_host(*witness) && *witness != subnet.own);
        Ok(Self { card, station, has_address: !present.is_empty() })
    }

    pub(super) fn is_same_card(&self, other: &Self) -> bool {
        self.card.ifindex() == other.card.ifindex() && self.station.mac == other.station.mac
    }
}

fn is_connected(flags: InterfaceFlags) -> bool {
    flags.contains(InterfaceFlags::IFF_RUNNING | InterfaceFlags::IFF_BROADCAST)
        && !flags.contains(InterfaceFlags::IFF_NOARP)
}

/// The gateways of the default routes in `/proc/net/route`.
fn routers(table: &str) -> impl Iterator<Item = Ipv4Addr> {
    table.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "00000000", gateway, ..] => Some(u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes().into()),
        _ => None,
    })
}

struct Subnet {
    own: Ipv4Addr,
    mask: Ipv4Addr,
}

impl Subnet {
    fn of(entry: &InterfaceAddress) -> Option<Self> {
        Some(Self { own: entry.address?.as_sockaddr_in()?.ip(), mask: entry.netmask?.as_sockaddr_in()?.ip() })
    }

    fn has_host(&self, address: Ipv4Addr) -> bool {
        (self.own & self.mask) < address && address < (self.own | !self.mask)
    }
}

/// Two non-blocking packet sockets, one for ARP and one for beacons. Each is bound to its own protocol, so that the
/// kernel copies no other traffic to this process.
pub(super) struct Sockets {
    arp: OwnedFd,
    beacons: OwnedFd,
}

impl Sockets {
    pub(super) fn open(link: &Link) -> Result<Self> {
        let open = |kind: u16| {
            let protocol = NonZeroU32::new(kind.to_be().into()).map(Protocol::from_raw);
            let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
            let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, protocol)
                .context("could not open a packet socket")?;
            // The interface's link address specifies no protocol, so the socket keeps the protocol that it was opened
            // with.
            bind(socket.as_raw_fd(), &link.card).context("could not bind a packet socket")?;
            anyhow::Ok(socket)
        };
        Ok(Self { arp: open(frame::ARP)?, beacons: open(frame::BEACON)? })
    }

    pub(super) fn send(&self, link: &Link, message: Message) {
        let socket = if matches!(message, Message::Beacon(_)) { &self.beacons } else { &self.arp };
        for frame in link.station.encode(message) {
            if let Err(error) = rustix::io::write(socket, &frame) {
                tracing::debug!(%error, "a frame was lost");
            }
        }
    }

    /// Returns the frames that have arrived since the last call.
    pub(super) fn receive(&self, link: &Link) -> Vec<Heard> {
        let mut heard = Vec::new();
        let mut frame = [0; frame::LENGTH];
        for socket in [&self.beacons, &self.arp] {
            for _ in 0..MAX_FRAMES {
                let Ok(length) = rustix::io::read(socket, &mut frame) else { break };
                heard.extend(link.station.decode(&frame[..length]));
            }
        }
        heard
    }
}

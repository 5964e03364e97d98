//! Tracks the ports that a companion keeps open, and how each port is forwarded to the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use machine_control::failure::chain;
use machine_core::driver::{DriverError, Forward, Protocol};
use machine_core::published::{Binding, Bindings, MachinePort};
use machine_driver::{PortTable, RunningMachine};

use super::front::{BACKEND, Front, LOCALHOST, probe};
use super::tunnel::Login;
use super::{ContainerPort, NEEDS_ROOT, OWN, here, is_moved};

pub(super) const CLOSED: &str = "closed by `rmachine port rm` until the container starts again";

pub(super) struct Table {
    login: Arc<Login>,
    published: BTreeMap<Binding, Opened>,
    /// The forwards of `rmachine port add`.
    added: Vec<(Forward, Front)>,
    /// The ports that the user closed. They stay closed for as long as they are published.
    pub(super) closed: BTreeSet<MachinePort>,
    /// The forwards left behind by an earlier companion. They are kept until the published ports are known.
    left: Vec<Forward>,
    /// Whether a port is opened on all of the workstation's addresses when a container publishes it on all of the
    /// machine's addresses.
    pub(super) is_on_lan: bool,
    /// The ports of the routing mesh. Every member answers the same on these, so any member may serve them.
    pub(super) mesh: BTreeSet<MachinePort>,
}

/// A published port on this workstation.
struct Opened {
    container: String,
    way: Way,
    front: Front,
    /// The value of `--lan-ports` when the port was opened.
    is_on_lan: bool,
    /// A note that explains why the port is closed, or why its number or address on the workstation differs from that
    /// on the machine. It is empty if there is nothing to explain.
    note: String,
}

enum Way {
    /// The port is reached through QEMU's forwarding.
    Hypervisor(Forward),
    /// The port is reached through ssh.
    Ssh(Forward),
    /// The port is already served by a forward that the user opened.
    Users(Forward),
    /// The port is not open on this workstation.
    Closed,
}

impl Table {
    pub(super) fn new(
        ports: &mut dyn PortTable,
        recorded: &[Forward],
        login: Login,
    ) -> Result<Self, DriverError> {
        let mut left = ports.all()?;
        left.retain(|forward| !recorded.contains(forward));
        let (published, added, closed, mesh) = Default::default();
        Ok(Self { login: Arc::new(login), published, added, closed, left, is_on_lan: false, mesh })
    }

    pub(super) fn list(&self) -> Vec<ContainerPort> {
        self.published.iter().map(|(binding, opened)| opened.shown(*binding, &self.mesh)).collect()
    }

    /// Returns whether this port number on the workstation is used by this machine and by no other program, so that a
    /// container may publish it. That includes a number that the machine uses as a substitute for another published
    /// port, because a substitute is released as soon as a container publishes its number.
    pub(super) fn holds(&self, port: MachinePort, recorded: &[Forward]) -> bool {
        // Skip a port whose `front` has a note, which means that another program listens on its number over IPv6.
        let whole = self.published.values().filter(|opened| opened.front.note.is_empty());
        let published = whole.filter_map(|opened| match &opened.way {
            Way::Hypervisor(forward) | Way::Ssh(forward) => Some(forward),
            Way::Users(_) | Way::Closed => None,
        });
        let mut own = published.chain(&self.left).chain(recorded.iter().filter(|forward| !is_moved(forward)));
        own.any(|forward| (forward.protocol, forward.host_port) == (port.protocol, port.port))
    }

    /// Returns the ports of the routing mesh that are open under a substitute number because their own was taken.
    pub(super) fn displaced(&self) -> impl Iterator<Item = &Forward> {
        self.published.values().filter_map(|opened| self.displaced_forward(opened))
    }

    fn displaced_forward<'a>(&self, opened: &'a Opened) -> Option<&'a Forward> {
        let Way::Hypervisor(forward) = &opened.way else { return None };
        let is_of_mesh =
            self.mesh.contains(&MachinePort { protocol: forward.protocol, port: forward.guest_port });
        (is_of_mesh && is_moved(forward) && !opened.note.starts_with(NEEDS_ROOT)).then_some(forward)
    }

    /// Closes the ports that are no longer wanted, and opens new ones. Unless `is_complete` is set, `wanted` may lack
    /// some published ports.
    pub(super) async fn reconcile(
        &mut self,
        vm: &dyn RunningMachine,
        recorded: &[Forward],
        wanted: Bindings,
        is_complete: bool,
    ) -> Result<(), DriverError> {
        self.closed.retain(|closed| wanted.keys().any(|(port, _)| port == closed));
        let added = added_by_user(recorded);
        if wanted.is_empty() && added.is_empty() && self.is_empty() {
            return Ok(());
        }
        // Blocking is acceptable here. QEMU answers within a millisecond, and a QEMU that is stalled would not be
        // forwarding connections either.
        let mut ports = vm.ports()?;
        let ports = ports.as_mut();
        let in_qemu = ports.all()?;
        self.left.retain(|forward| in_qemu.contains(forward) && !recorded.contains(forward));

        for (_, front) in self.added.extract_if(.., |(it, _)| !added.contains(it)).collect::<Vec<_>>() {
            self.close(ports, front.close().await);
        }
        let mut notes = BTreeMap::new();
        for (binding, opened) in std::mem::take(&mut self.published) {
            let own = opened.in_qemu().filter(|own| in_qemu.contains(own)).cloned();
            let works = match &opened.way {
                Way::Hypervisor(forward) | Way::Ssh(forward) if is_in_the_way(forward, &wanted) => false,
                _ if self.displaced_forward(&opened).is_some_and(has_free_number) => false,
                Way::Hypervisor(_) => own.is_some() && opened.is_on_lan == self.is_on_lan,
                Way::Ssh(_) => true,
                Way::Users(forward) => recorded.contains(forward),
                Way::Closed => false,
            };
            if works
                && !self.closed.contains(&binding.0)
                && let Some(container) = wanted.get(&binding)
            {
                self.published.insert(binding, Opened { container: container.clone(), ..opened });
            } else {
                opened.front.close().await;
                self.close(ports, own);
                notes.insert(binding, opened.note);
            }
        }

        // Open the user's forwards first. If a former companion held them, their numbers are free now, and a published
        // port could take them.
        let new = |forward: &Forward| self.added.iter().all(|(known, _)| known != forward);
        let new: Vec<Forward> = added.into_iter().filter(new).collect();
        let has_backlog = !new.is_empty() && ports.raise_backlogs();
        for forward in new {
            let is_served = in_qemu.contains(&forward) && (has_backlog || forward.protocol == Protocol::Udp);
            match front(ports, &forward, is_served) {
                Ok(front) => self.added.push((forward, front)),
                // This is retried at the next change.
                Err(error) => eprintln!("{}", chain(&error)),
            }
        }
        let opened = self.open_new(ports, recorded, wanted, &notes);
        // Close the leftover forwards whose ports are no longer published.
        if is_complete {
            for forward in std::mem::take(&mut self.left) {
                self.close(ports, Some(forward));
            }
        }
        opened
    }

    fn is_empty(&self) -> bool {
        self.published.is_empty() && self.added.is_empty() && self.left.is_empty()
    }

    /// Opens the wanted ports that are not open yet. `notes` holds the earlier notes of ports that were just closed, so
    /// that an unchanged note is not printed again.
    fn open_new(
        &mut self,
        ports: &mut dyn PortTable,
        recorded: &[Forward],
        mut wanted: Bindings,
        notes: &BTreeMap<Binding, String>,
    ) -> Result<(), DriverError> {
        wanted.retain(|binding, _| !self.published.contains_key(binding));
        let mut has_backlog = None;
        let mut result = Ok(());
        // Go in descending order, so that port 8080 gets its own number before port 80 looks for a substitute.
        for (binding @ (port, only_at), container) in wanted.into_iter().rev() {
            let opened = match only_at {
                _ if self.closed.contains(&port) => Ok((Way::Closed, Front::default(), CLOSED.to_owned())),
                Some(address) => Ok(self.open_tunnel(port, address)),
                None => self.open_direct(ports, recorded, port).and_then(|(way, note)| {
                    let Way::Hypervisor(forward) = &way else { return Ok((way, Front::default(), note)) };
                    let is_served = forward.protocol == Protocol::Udp
                        || *has_backlog.get_or_insert_with(|| ports.raise_backlogs());
                    let front =
                        front(ports, forward, is_served).inspect_err(|_| self.left.push(forward.clone()))?;
                    Ok((way, front, note))
                }),
            };
            let (way, front, note) = opened.unwrap_or_else(|error| {
                let note = chain(&error);
                result = Err(error);
                (Way::Closed, Front::default(), note)
            });
            let note = if note.is_empty() { front.note.clone() } else { note };
            if !note.is_empty() && note != CLOSED && notes.get(&binding) != Some(&note) {
                eprintln!("{container}: {note}");
            }
            self.published.insert(binding, Opened { container, way, front, is_on_lan: self.is_on_lan, note });
        }
        // Raise the backlogs of the remaining new ports in one call, because each call takes time in proportion to
        // QEMU's number of ports.
        if has_backlog == Some(true) {
            ports.raise_backlogs();
        }
        result
    }

    fn close(&mut self, ports: &mut dyn PortTable, forward: Option<Forward>) {
        let Some(forward) = forward else { return };
        if let Err(error) = ports.close(&forward) {
            eprintln!("{}", chain(&error));
            // This is retried at the next change.
            self.left.push(forward);
        }
    }

    /// Makes QEMU listen on the same port number as on the machine, or else on a nearby number, or else on any free
    /// number.
    fn open_direct(
        &mut self,
        ports: &mut dyn PortTable,
        recorded: &[Forward],
        port: MachinePort,
    ) -> Result<(Way, String), DriverError> {
        let MachinePort { protocol, port: guest_port } = port;
        let host_address = if self.is_on_lan { Ipv4Addr::UNSPECIFIED.into() } else { LOCALHOST };
        let why_not = || why_not(port.port, probe(protocol, SocketAddr::new(host_address, port.port)).err());
        if let Some(at) = self.left.iter().position(|it| port.is_behind(it) && it.host_address != BACKEND) {
            let forward = self.left.swap_remove(at);
            if forward.host_address == host_address {
                let note = if forward.host_port == guest_port { String::new() } else { why_not() };
                return Ok((Way::Hypervisor(forward), note));
            }
            self.close(ports, Some(forward));
        }
        if let Some(users) = recorded.iter().find(|forward| port.is_served_by(forward)) {
            return Ok((Way::Users(users.clone()), String::new()));
        }
        let mut note = String::new();
        for host_port in port.numbers() {
            let forward = Forward { protocol, host_address, host_port, guest_port };
            if ports.open(&forward)? {
                return Ok((Way::Hypervisor(forward), note));
            }
            if note.is_empty() {
                note = why_not();
                if let Some(users) = recorded.iter().find(|forward| port.is_behind(forward)) {
                    return Ok((Way::Users(users.clone()), note));
                }
            }
        }
        Ok((Way::Hypervisor(ports.open_anywhere(protocol, guest_port)?), note))
    }

    /// Opens a port on the workstation that is tunnelled through ssh, and returns its forward, its listeners and a note
    /// for the user. A port published on a loopback address of the machine opens on the same address, if the
    /// workstation has that address. Any other port opens on `localhost`.
    fn open_tunnel(&self, port: MachinePort, address: IpAddr) -> (Way, Front, String) {
        if port.protocol == Protocol::Udp {
            let note = format!(
                "it is published only on the machine's address {address}, to which UDP cannot be forwarded"
            );
            return (Way::Closed, Front::default(), note);
        }
        let listen = |here| self.login.listen(here, SocketAddr::new(address, port.port));
        let is_here = address.is_loopback() && probe(Protocol::Tcp, SocketAddr::new(address, 0)).is_ok();
        let host_address = if is_here { address } else { LOCALHOST };
        let mut note = String::new();
        if address.is_loopback() && !is_here {
            note = format!("this workstation does not have the address {address}");
        }
        // The last resort is port 0, which lets the kernel choose.
        for number in port.numbers().chain([0]) {
            match listen(SocketAddr::new(host_address, number)) {
                Ok(listener) => {
                    let host_port = listener.address.port();
                    let forward =
                        Forward { protocol: port.protocol, host_address, host_port, guest_port: port.port };
                    let mut front = Front::of(listener);
                    if !is_here {
                        front.listen_on_ipv6(&forward, &listen);
                    }
                    return (Way::Ssh(forward), front, note);
                }
                Err(error) if note.is_empty() => note = why_not(port.port, Some(error)),
                Err(_) => {}
            }
        }
        (Way::Closed, Front::default(), note)
    }
}

impl Opened {
    /// Returns the QEMU forward that exists only for this port.
    fn in_qemu(&self) -> Option<&Forward> {
        let Way::Hypervisor(forward) = &self.way else { return None };
        Some(self.front.backend.as_ref().unwrap_or(forward))
    }

    fn shown(&self, (port, only_at): Binding, mesh: &BTreeSet<MachinePort>) -> ContainerPort {
        let here = match &self.way {
            Way::Hypervisor(forward) | Way::Ssh(forward) | Way::Users(forward) => here(forward),
            Way::Closed => SocketAddr::new(LOCALHOST, 0),
        };
        ContainerPort {
            forward: Forward {
                protocol: port.protocol,
                host_address: here.ip(),
                host_port: here.port(),
                guest_port: port.port,
            },
            container: self.container.clone(),
            note: self.note.clone(),
            inner: only_at.is_some(),
            is_of_mesh: mesh.contains(&port),
        }
    }
}

/// Returns whether this forward blocks a published port. That happens when the forward was given a substitute number on
/// the workstation, and a published port now needs that number.
fn is_in_the_way(forward: &Forward, published: &Bindings) -> bool {
    let occupied = MachinePort { protocol: forward.protocol, port: forward.host_port };
    let owners = published.keys().filter(|(port, _)| *port == occupied);
    let mut addresses = owners.map(|(_, only_at)| only_at.filter(IpAddr::is_loopback).unwrap_or(LOCALHOST));
    is_moved(forward)
        && addresses.any(|address| address == forward.host_address || forward.host_address.is_unspecified())
}

/// Returns whether a forward's number on the machine is free on the workstation.
pub(super) fn has_free_number(forward: &Forward) -> bool {
    probe(forward.protocol, SocketAddr::new(forward.host_address, forward.guest_port)).is_ok()
}

fn front(
    ports: &mut dyn PortTable,
    forward: &Forward,
    is_served_by_qemu: bool,
) -> Result<Front, DriverError> {
    if is_served_by_qemu { Ok(Front::beside(forward)) } else { Front::instead(ports, forward) }
}

/// Returns the forwards that the user has added. It skips rmachine's own forwards, which come first in the record. QEMU
/// always serves rmachine's own forwards itself, so that a machine is reachable without its companion.
fn added_by_user(recorded: &[Forward]) -> Vec<Forward> {
    let mut own = BTreeSet::from(OWN);
    let is_own = |it: &Forward| it.protocol == Protocol::Tcp && it.host_address.is_ipv4();
    let added = recorded.iter().filter(|it| !(is_own(it) && own.remove(&it.guest_port)));
    added.filter(|it| it.host_port != 0).cloned().collect()
}

/// Explains why a port could not keep its number on the workstation. `error` is the result of trying to bind that
/// number now.
fn why_not(port: u16, error: Option<io::Error>) -> String {
    match error.map(|error| error.kind()) {
        Some(ErrorKind::PermissionDenied) => format!("{NEEDS_ROOT} {port} here"),
        Some(_) => format!("another program has port {port} here"),
        None => format!("another program had port {port} here"),
    }
}

#[cfg(test)]
mod tests;

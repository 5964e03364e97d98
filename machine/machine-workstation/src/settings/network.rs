//! The routes, name servers and search domains of this workstation. A machine gets them at its start, and when they change.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use hostos_api::Report;
use hostos_api::workstation::{ADDRESS, NETWORK_PATH, Network, Settings};
use ipnet::Ipv4Net;
use machine_control::machine::Machine;
use machine_control::ssh::output_as_root;
use machine_core::files;
use machine_types::State;

/// QEMU's user network.
pub const USER_NETWORK: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 2, 0), 24);
/// The maximum number of routes that are passed on. The limit exists because the machine's kernel reads them at every
/// boot, and does so slowly.
const MAX_ROUTES: usize = 512;
const MAX_NAME_SERVERS: usize = 8;
/// The shortest prefix length of a route that is passed on. Wider routes are skipped, because a VPN uses them merely to
/// replace the default route.
const MIN_PREFIX: u8 = 8;
const LIMIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(super) fn collect() -> Network {
    let mut network = Network::default();
    network.routes = routes().iter().map(|route| (route.addr(), route.prefix_len())).collect();
    network.name_servers =
        further_servers(&String::from_utf8_lossy(&fs::read("/etc/resolv.conf").unwrap_or_default()));
    network.search = super::names::search_domains();
    network
}

/// Returns the destination networks of the workstation's routes that containers should be able to reach.
pub fn routes() -> Vec<Ipv4Net> {
    relevant(workstation_os::routes())
}

pub fn overlaps(one: &Ipv4Net, other: &Ipv4Net) -> bool {
    one.contains(other) || other.contains(one)
}

fn relevant(mut table: Vec<(String, Ipv4Addr, u8)>) -> Vec<Ipv4Net> {
    table.retain(|(interface, _, prefix)| *prefix >= MIN_PREFIX && !is_dockers(interface));
    let mut routes: Vec<_> =
        table.into_iter().filter_map(|(_, address, prefix)| Ipv4Net::new(address, prefix).ok()).collect();
    routes.sort_by_key(|route| (!route.addr().is_private(), route.prefix_len(), route.addr()));
    routes.dedup();
    routes.truncate(MAX_ROUTES);
    routes
}

/// Returns whether an interface is a bridge of a Docker on the workstation itself.
fn is_dockers(interface: &str) -> bool {
    let is_id = |text: &str| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    interface.starts_with("docker") || interface.strip_prefix("br-").is_some_and(is_id)
}

/// Returns the name servers in a `resolv.conf` that a machine can reach. The first IPv4 server is left out, because
/// QEMU already forwards the machine's queries to it.
fn further_servers(text: &str) -> Vec<IpAddr> {
    let server = |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
    let mut servers: Vec<IpAddr> = text.lines().filter_map(server).collect();
    if let Some(first) = servers.iter().position(IpAddr::is_ipv4) {
        servers.remove(first);
    }
    let translated =
        servers.into_iter().map(|it| if it == Ipv4Addr::LOCALHOST { ADDRESS.into() } else { it });
    translated.filter(|server| !server.is_loopback()).take(MAX_NAME_SERVERS).collect()
}

/// Keeps a running machine's network settings up to date.
pub(crate) struct Follower {
    /// The settings that the machine reads whenever it boots.
    at_boot: Network,
    /// The settings that were last sent, and the machine's boot count at that time.
    sent: Option<(Network, usize)>,
    failed: Option<Instant>,
}

impl Follower {
    pub(crate) fn new(machine: &Machine) -> Self {
        let message = fs::read(machine.place.dir.join(files::WORKSTATION)).unwrap_or_default();
        Self { at_boot: Settings::parse(&message).unwrap_or_default().network, sent: None, failed: None }
    }

    pub(crate) fn update(&mut self, machine: &Machine) {
        let network = collect();
        let is_current = match &self.sent {
            Some((sent, boots_then)) => *sent == network && *boots_then == boots(machine),
            None => network == self.at_boot && !needs_detour(&network),
        };
        if is_current || self.failed.is_some_and(|at| at.elapsed() < RETRY_PAUSE) {
            return;
        }
        let boots = boots(machine);
        if machine.state(LIMIT).is_ok_and(|state| state == State::Running) {
            match output_as_root(machine, &update_command(&network), LIMIT) {
                Ok(_) => self.sent = Some((network, boots)),
                Err(_) => self.failed = Some(Instant::now()),
            }
        }
    }
}

fn boots(machine: &Machine) -> usize {
    let reports = fs::read(machine.place.dir.join(files::REPORT)).unwrap_or_default();
    let is_ready = |line: &&str| matches!(Report::from_line(line), Some(Report::Ready { .. }));
    String::from_utf8_lossy(&reports).lines().filter(is_ready).count()
}

/// Returns whether one of the workstation's routes overlaps QEMU's [`USER_NETWORK`]. Real hosts in that range then need
/// a route through the gateway, because the machine otherwise treats the whole range as on-link.
fn needs_detour(network: &Network) -> bool {
    let mut routes =
        network.routes.iter().filter_map(|(address, prefix)| Ipv4Net::new(*address, *prefix).ok());
    routes.any(|route| overlaps(&route, &USER_NETWORK))
}

fn update_command(network: &Network) -> String {
    let json = network.to_json();
    let mut steps =
        vec![format!("echo '{json}' > {NETWORK_PATH}.new"), format!("mv {NETWORK_PATH}.new {NETWORK_PATH}")];
    if needs_detour(network) {
        let halves = USER_NETWORK.subnets(25).into_iter().flatten();
        steps.extend(halves.map(|half| format!("ip route replace {half} via {ADDRESS}")));
    }
    steps.join(" && ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_routes_and_a_local_dockers_bridges_do_not_count() {
        let table = [
            ("wlan0", "0.0.0.0", 0),
            ("tun0", "128.0.0.0", 1),
            ("docker0", "172.17.0.0", 16),
            ("br-0123456789ab", "172.19.0.0", 16),
            ("br-lan", "192.168.1.0", 24),
            ("wlan0", "192.168.1.0", 24),
            ("tun0", "172.18.0.0", 16),
        ];
        let table = table.map(|(name, address, prefix)| (name.to_owned(), address.parse().unwrap(), prefix));
        assert_eq!(format!("{:?}", relevant(table.into())), "[172.18.0.0/16, 192.168.1.0/24]");
    }

    #[test]
    fn the_machine_gets_the_servers_that_qemu_leaves_out() {
        let text = "nameserver fd00::1\r\nnameserver 10.1.1.1\n#nameserver 10.9.9.9\nnameserver\t10.1.1.2 # b\n\
                    nameserver 127.0.0.1\nnameserver 127.0.0.53\nnameserver fe80::1%wlan0\n";
        assert_eq!(format!("{:?}", further_servers(text)), "[fd00::1, 10.1.1.2, 10.0.2.2]");
    }
}

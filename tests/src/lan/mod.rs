//! A test network built from third-party software: a bridge, dnsmasq as its router, and computers that rmachine did not
//! start.
//!
//! The test's thread acts as the workstation. It runs in a network namespace that has a single link to the bridge, its
//! "cable". The bridge, dnsmasq and the computers are in a second namespace, so they keep running while that cable is
//! pulled. Neither namespace reaches anything else.

mod computer;

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
pub use computer::{Boot, Computer, UUID};
use test_kit::{Daemon, contains};

use crate::{Workstation, eventually, ran};

/// The workstation's network interface.
pub const INTERFACE: &str = "eth0";
/// The router's address, which is also that of the name server.
pub const ROUTER: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 1);
/// The workstation's address.
pub const WORKSTATION: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 2);
/// The MAC address of the card that [`Lan::add_private_card`] adds.
pub const PRIVATE_MAC: &str = "86:00:00:77:00:01";

/// The number of computers that have a reserved lease.
const MAX_COMPUTERS: u8 = 32;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The network. Dropping it ends the router.
pub struct Lan {
    namespace: Arc<Namespace>,
    dnsmasq: Mutex<Daemon>,
    computers: AtomicU8,
}

impl Lan {
    /// Moves this thread, with the threads and programs that it starts later, onto a new network.
    ///
    /// # Errors
    /// The test does not run as root, or dnsmasq is missing.
    pub fn new() -> Result<Self> {
        ensure!(test_kit::has("dnsmasq") && test_kit::own_mounts_and_network(), "no network was created");
        let namespace = Namespace::new()?;
        ip(&format!("link add {INTERFACE} type veth peer name workstation netns {}", namespace.holder.id()))?;
        ip(&format!("address add {WORKSTATION}/24 broadcast + dev {INTERFACE}"))?;
        ip(&format!("link set {INTERFACE} up"))?;
        ip(&format!("route add default via {ROUTER}"))?;
        namespace.ip("link set lo up")?;
        // Unless it is set explicitly, a bridge's MAC address changes as ports are added.
        namespace.ip("link add br0 address 52:54:00:77:01:01 up type bridge mcast_snooping 0")?;
        namespace.ip(&format!("address add {ROUTER}/24 broadcast + dev br0"))?;
        namespace.ip("link set workstation master br0 up")?;

        let dnsmasq = namespace.start_router()?;
        Ok(Self { namespace: Arc::new(namespace), dnsmasq: Mutex::new(dnsmasq), computers: AtomicU8::new(0) })
    }

    /// Plugs in a computer that is switched off, with 1 GiB of memory and one empty disk of 8 GiB.
    ///
    /// # Errors
    /// Its files or its port cannot be created.
    pub fn computer(&self, boot: Boot) -> Result<Computer> {
        let number = self.computers.fetch_add(1, Ordering::Relaxed) + 1;
        ensure!(number <= MAX_COMPUTERS, "the network has room for {MAX_COMPUTERS} computers");
        self.namespace.ip(&format!("tuntap add tap{number} mode tap"))?;
        self.namespace.ip(&format!("link set tap{number} master br0 up"))?;
        Computer::new(Arc::clone(&self.namespace), number, boot)
    }

    /// Gives one computer a second card, in a private network like Hetzner's. Its lease is 10.0.0.2/32 with an MTU of
    /// 1450, and has no gateway but classless routes to 10.0.0.0/16 by way of 10.0.0.1.
    ///
    /// # Errors
    /// The network exists already, or dnsmasq does not start.
    pub fn add_private_card(&self, computer: Computer) -> Result<Computer> {
        self.namespace.ip("tuntap add private mode tap")?;
        self.namespace.ip("address add 10.0.0.1/24 dev private")?;
        self.namespace.ip("link set private up")?;
        self.namespace.has_private_network.store(true, Ordering::Relaxed);
        self.restart_router()?;
        let card = format!("virtio-net-pci,netdev=private,mac={PRIVATE_MAC},romfile=");
        Ok(computer.with(&[
            "-netdev",
            "tap,id=private,ifname=private,script=no,downscript=no",
            "-device",
            &card,
        ]))
    }

    /// Pulls the workstation's cable, or plugs it in again.
    ///
    /// # Errors
    /// `ip` fails.
    pub fn connect_workstation(&self, connected: bool) -> Result<()> {
        self.namespace.ip(if connected { "link set workstation up" } else { "link set workstation down" })
    }

    /// Lets the ordinary user of a workstation open the boot server's ports through sudo.
    ///
    /// # Errors
    /// sudo is missing, or the overlays cannot be mounted.
    pub fn allow_sudo(&self, here: &Workstation) -> Result<()> {
        // The caller may be another thread than the one that created the network.
        ensure!(test_kit::own_mounts(), "no private mounts");
        let sudo = test_kit::installed("sudo").context("no sudo: `cargo xtask setup --references`")?;
        let mut script = Command::new("sh");
        script.args(["-ec", include_str!("sudo.sh"), "sudo.sh", &here.uid().to_string()]);
        ran(script.arg(here.home()).arg(sudo))?.stdout_if_ok("sudo.sh").map(drop)
    }

    /// Ends dnsmasq, which leaves a network without DHCP and DNS.
    pub fn stop_router(&self) {
        self.dnsmasq.lock().unwrap_or_else(PoisonError::into_inner).kill_and_wait();
    }

    /// Replaces the router by one whose range begins at .150 instead of .100. Each computer gets another address.
    ///
    /// # Errors
    /// dnsmasq does not start.
    pub fn renumber(&self) -> Result<()> {
        self.namespace.range_start.store(150, Ordering::Relaxed);
        self.restart_router()
    }

    fn restart_router(&self) -> Result<()> {
        self.stop_router();
        *self.dnsmasq.lock().unwrap_or_else(PoisonError::into_inner) = self.namespace.start_router()?;
        Ok(())
    }

    /// What dnsmasq has logged, with a line for each DHCP message.
    #[must_use]
    pub fn router_log(&self) -> String {
        self.dnsmasq.lock().unwrap_or_else(PoisonError::into_inner).log()
    }

    /// Builds a command that runs on the router, which reaches the computers even while the workstation is
    /// disconnected.
    #[must_use]
    pub fn on_router(&self, program: &str) -> Command {
        self.namespace.command(program)
    }
}

/// The router's network namespace, which is kept alive by a process that sleeps in it.
struct Namespace {
    holder: Daemon,
    /// The last byte of the first address that the router leases.
    range_start: AtomicU8,
    has_private_network: AtomicBool,
}

impl Namespace {
    fn new() -> Result<Self> {
        let script = "echo ready >&2; exec sleep 4h";
        let holder = Daemon::spawn(Command::new("unshare").args(["--net", "sh", "-c", script]))?;
        eventually("the router has a namespace", START_TIMEOUT, || contains(&holder.log(), "ready"))?;
        Ok(Self { holder, range_start: AtomicU8::new(100), has_private_network: AtomicBool::new(false) })
    }

    fn start_router(&self) -> Result<Daemon> {
        let mut command = self.command("dnsmasq");
        command.args([
            "--no-daemon",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--interface=br0",
        ]);
        // Home routers are authoritative: they deny requests that are meant for another server.
        command.args(["--dhcp-authoritative", "--leasefile-ro", "--no-ping"]);
        command.arg(format!("--dhcp-range={},{},12h", self.address(0), self.address(99)));
        for number in 1..=MAX_COMPUTERS {
            command.arg(format!("--dhcp-host={},{}", mac(number), self.address(number)));
        }
        if self.has_private_network.load(Ordering::Relaxed) {
            command.args(["--interface=private", "--dhcp-range=set:private,10.0.0.2,10.0.0.2,12h"]);
            let routes = "classless-static-route,10.0.0.1/32,0.0.0.0,10.0.0.0/16,10.0.0.1";
            for option in ["netmask,255.255.255.255", "router", "dns-server", "mtu,1450", routes] {
                command.arg(format!("--dhcp-option=tag:private,option:{option}"));
            }
        }
        let dnsmasq = Daemon::spawn(&mut command)?;
        eventually("the router starts", START_TIMEOUT, || contains(&dnsmasq.log(), "IP range"))?;
        Ok(dnsmasq)
    }

    fn address(&self, number: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 168, 77, self.range_start.load(Ordering::Relaxed) + number)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.holder.id().to_string(), "--net", program]);
        command
    }

    fn ip(&self, words: &str) -> Result<()> {
        ran(self.command("ip").args(words.split(' ')))?.stdout_if_ok(words).map(drop)
    }
}

fn ip(words: &str) -> Result<()> {
    ran(Command::new("ip").args(words.split(' ')))?.stdout_if_ok(words).map(drop)
}

fn mac(number: u8) -> String {
    format!("52:54:00:77:00:{number:02}")
}

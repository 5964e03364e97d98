//! Finds computers on the local network for one command, by searching for installers and optionally running a PXE
//! server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use install_api::search::{self, Announcement};
use machine_core::driver::DriverError;
use machine_pxe::Mac;
use machine_pxe::installer::{Options, Server};
use nix::net::if_::InterfaceFlags;
use sha2::{Digest as _, Sha256};

/// How long a search waits for answers.
const ANSWER_TIME: Duration = Duration::from_secs(1);
const MAX_ANSWERS: usize = 1024;

/// The PXE server that all machines of a command share, since its ports can be bound only once.
static SERVING: Mutex<Weak<Lan>> = Mutex::new(Weak::new());

pub(crate) struct Lan {
    pub(crate) server: Option<Server>,
    interface: Option<String>,
    /// The public key that this storage path's installers accept.
    login_key: String,
}

/// An installer that answered a search.
pub(crate) struct Found {
    pub(crate) address: Ipv4Addr,
    /// The computer's MAC addresses. The first is on the workstation's network.
    pub(crate) macs: Vec<Mac>,
    pub(crate) model: String,
    pub(crate) host_key: String,
    /// Whether the installer was built with this storage path's key.
    pub(crate) is_ours: bool,
}

/// The answers to one search.
#[derive(Default)]
pub(crate) struct Answers {
    pub(crate) installers: Vec<Found>,
    /// The newly installed systems, each with its address and the host key that it claims to have.
    pub(crate) systems: Vec<(Ipv4Addr, String)>,
}

impl Lan {
    /// Prepares a search for installers. This starts no PXE server, so it needs no privileges.
    pub(crate) fn searching(store: &Path, interface: Option<&str>) -> Result<Self, DriverError> {
        let login_key = machine_provision::installer::public_key(store)?;
        Ok(Self { server: None, interface: interface.map(str::to_owned), login_key })
    }

    /// Starts the PXE server, or reuses the running server. The server offers this release's installer to the computers
    /// that the user picks.
    pub(crate) fn serving(store: &Path, interface: &str, release: PathBuf) -> Result<Arc<Self>, DriverError> {
        let mut shared = SERVING.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lan) = shared.upgrade() {
            return Ok(lan);
        }
        let lan = Self::searching(store, Some(interface))?;
        let options = Options::new(interface, release, install_api::config(&lan.login_key), store);
        let lan = Arc::new(Self { server: Some(Server::start(options).map_err(DriverError::check)?), ..lan });
        *shared = Arc::downgrade(&lan);
        Ok(lan)
    }

    /// Searches for the computer with this MAC address. A firewall may drop the answers to a broadcast, so
    /// two addresses are also queried directly: `hint`, and the address at which the PXE server saw the computer.
    pub(crate) fn search_for(&self, mac: Mac, hint: Option<Ipv4Addr>) -> Result<Answers, DriverError> {
        let seen = self.server.as_ref().and_then(|server| server.computer(mac)?.address);
        self.search(hint.into_iter().chain(seen))
    }

    /// Queries the whole network, and the `hints`.
    pub(crate) fn search(&self, hints: impl IntoIterator<Item = Ipv4Addr>) -> Result<Answers, DriverError> {
        let search = || {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            socket.set_broadcast(true)?;
            for target in hints.into_iter().chain(self.broadcast_addresses()?) {
                if let Err(error) = socket.send_to(&search::request(), (target, search::PORT)) {
                    tracing::debug!(%error, %target, "search not sent");
                }
            }
            self.answers(&socket)
        };
        search().map_err(|error| DriverError::failed("could not search for installers").source(error))
    }

    fn broadcast_addresses(&self) -> io::Result<Vec<Ipv4Addr>> {
        let addresses = nix::ifaddrs::getifaddrs()?
            .filter(|card| card.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_BROADCAST))
            .filter(|card| self.interface.as_ref().is_none_or(|name| *name == card.interface_name))
            .filter_map(|card| {
                Some(card.address?.as_sockaddr_in()?.ip() | !card.netmask?.as_sockaddr_in()?.ip())
            });
        Ok(addresses.collect())
    }

    fn answers(&self, socket: &UdpSocket) -> io::Result<Answers> {
        socket.set_read_timeout(Some(ANSWER_TIME / 4))?;
        let start = Instant::now();
        let mut answers = Answers::default();
        let mut buffer = [0; search::DATAGRAM_SIZE];
        while start.elapsed() < ANSWER_TIME && answers.installers.len() + answers.systems.len() < MAX_ANSWERS
        {
            let Ok((length, sender)) = socket.recv_from(&mut buffer) else { continue };
            let IpAddr::V4(address) = sender.ip() else { continue };
            if let Some(answer) = Announcement::parse_installed(&buffer[..length])
                && answers.systems.iter().all(|(known, _)| *known != address)
            {
                answers.systems.push((address, answer.host_key));
            }
            let Some(answer) = Announcement::parse(&buffer[..length]) else { continue };
            let macs: Vec<Mac> = answer.macs.iter().filter_map(|mac| mac.parse().ok()).collect();
            if !macs.is_empty() && answers.installers.iter().all(|other| other.host_key != answer.host_key) {
                let is_ours = answer.accepts(&self.login_key);
                answers.installers.push(Found {
                    address,
                    macs,
                    model: answer.model,
                    host_key: answer.host_key,
                    is_ours,
                });
            }
        }
        Ok(answers)
    }
}

impl Answers {
    /// Returns the installer on the computer with this MAC address.
    pub(crate) fn installer(mut self, mac: Mac) -> Result<Option<Found>, DriverError> {
        self.installers.retain(|installer| installer.macs.contains(&mac));
        if let [first, second, ..] = &self.installers[..] {
            let message =
                format!("two computers answer as {mac}, at {} and {}", first.address, second.address);
            return Err(DriverError::failed(message).hint("switch off the one that you do not mean"));
        }
        Ok(self.installers.pop())
    }
}

impl Found {
    /// Returns the fingerprint of the installer's host key, as its console shows it.
    pub(crate) fn fingerprint(&self) -> String {
        let key = self.host_key.split_whitespace().nth(1).and_then(|key| STANDARD.decode(key).ok());
        format!("SHA256:{}", STANDARD_NO_PAD.encode(Sha256::digest(key.unwrap_or_default())))
    }
}

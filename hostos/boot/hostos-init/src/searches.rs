//! Answers the searches of `rmachine create -d metal`, first as the installer, and then as the installed system until
//! the workstation has finished creating the machine. See [`install_api::search`].

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

use hostos_hardware::cards;
use install_api::search::{self, Announcement};

use crate::installer;

const HOST_KEY: &str = "/etc/ssh/ssh_host_ed25519_key.pub";
const LOGIN_KEYS: &str = "/root/.ssh/authorized_keys.d/ignition";
/// The number of network cards that fit into a response.
const MAX_CARDS: usize = 16;
/// The pause between two responses. It keeps a flood of requests from taking the CPU away from the installation.
const PAUSE: Duration = Duration::from_millis(20);
/// How soon the port closes after the marker is removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Answers searches on a thread of its own, if this system should. Do not call this function before the ssh server is
/// listening.
pub(crate) fn start() -> io::Result<()> {
    if !should_answer() {
        return Ok(());
    }
    // Requesting the fingerprint creates the host key if it is missing.
    hostos_sshd::host_key_fingerprint()?;
    let mut announcement = Announcement::default();
    announcement.model = hostos_hardware::model();
    announcement.host_key = first_key(HOST_KEY)?;
    if installer::is_running() {
        announcement.login_key = first_key(LOGIN_KEYS)?;
    }
    let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, search::PORT)))?;
    socket.set_read_timeout(Some(CHECK_INTERVAL))?;
    let serve = move || {
        while should_answer() {
            match answer(&socket, &mut announcement) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    tracing::debug!(%error, "a search was not answered");
                }
                _ => {}
            }
            thread::sleep(PAUSE);
        }
    };
    thread::Builder::new().name("searches".to_owned()).spawn(serve).map(drop)
}

fn should_answer() -> bool {
    if installer::is_running() {
        // In a takeover, the workstation already knows the address, and the address is exposed to the internet.
        return !installer::replaces_a_system();
    }
    Path::new(search::MARKER).exists()
}

fn answer(socket: &UdpSocket, announcement: &mut Announcement) -> io::Result<()> {
    let mut request = [0; search::DATAGRAM_SIZE];
    let (length, SocketAddr::V4(peer)) = socket.recv_from(&mut request)? else { return Ok(()) };
    if !search::is_request(&request[..length]) {
        return Ok(());
    }
    let mut cards = cards::all();
    cards.sort_by_key(|card| (!cards::faces(card, *peer.ip()), card.addresses.is_empty()));
    announcement.macs = cards.into_iter().take(MAX_CARDS).map(|card| card.mac).collect();
    let datagram = if installer::is_running() {
        announcement.to_datagram()
    } else {
        announcement.to_installed_datagram()
    };
    let datagram = datagram.ok_or_else(|| io::Error::other("the answer is too long"))?;
    socket.send_to(&datagram, peer).map(drop)
}

/// The first public key in a file, without its comment.
fn first_key(path: &str) -> io::Result<String> {
    let text = fs::read_to_string(path).map_err(|error| io::Error::other(format!("{path}: {error}")))?;
    Ok(text.split_whitespace().take(2).collect::<Vec<_>>().join(" "))
}

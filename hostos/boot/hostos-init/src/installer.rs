//! The installer mode of a boot. It uses no disk, starts only the ssh server, and answers workstations that search for
//! installers.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use std::{fs, io, thread};

use hostos_hardware::cards;
use install_api::search::{self, Announcement};

use crate::system::COMMAND_LINE;

const HOST_KEY: &str = "/etc/ssh/ssh_host_ed25519_key.pub";
const LOGIN_KEYS: &str = "/root/.ssh/authorized_keys.d/ignition";
/// The number of network cards that fit into a response.
const MAX_CARDS: usize = 16;
/// The pause between two responses. It keeps a flood of requests from taking the CPU away from the installation.
const PAUSE: Duration = Duration::from_millis(20);

/// Whether this boot is the installer.
pub(crate) fn is_running() -> bool {
    install_api::is_installer(&COMMAND_LINE)
}

/// Whether this installer was started from another Linux system, which will boot again after a restart.
pub(crate) fn replaces_a_system() -> bool {
    is_running() && hostos_stage1::watchdog::trial_seconds().is_some()
}

/// Returns the installer's banner for the consoles.
pub(crate) fn banner() -> String {
    let flags = if replaces_a_system() { "--hostos" } else { "-d metal" };
    let mut lines = vec![format!("This is the installer. It waits for `rmachine create {flags}`.")];
    lines.extend(cards::all().iter().map(|card| format!("{}: MAC {}", card.name, card.mac)));
    lines.join("\n")
}

/// Answers workstations' searches for installers, on a thread that runs until the process ends. Do not call this
/// function before the ssh server is listening.
pub(crate) fn answer_searches() -> io::Result<()> {
    if replaces_a_system() {
        // The workstation already knows this machine's address, and the address is exposed to the internet.
        return Ok(());
    }
    // Requesting the fingerprint creates the host key if it is missing.
    hostos_sshd::host_key_fingerprint()?;
    let mut announcement = Announcement::default();
    announcement.model = hostos_hardware::model();
    announcement.host_key = first_key(HOST_KEY)?;
    announcement.login_key = first_key(LOGIN_KEYS)?;
    let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, search::PORT)))?;
    let serve = move || {
        loop {
            if let Err(error) = answer(&socket, &mut announcement) {
                tracing::debug!(%error, "a search was not answered");
            }
            thread::sleep(PAUSE);
        }
    };
    thread::Builder::new().name("installer".to_owned()).spawn(serve).map(drop)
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
    let datagram = announcement.to_datagram().ok_or_else(|| io::Error::other("the answer is too long"))?;
    socket.send_to(&datagram, peer).map(drop)
}

/// The first public key in a file, without its comment.
fn first_key(path: &str) -> io::Result<String> {
    let text = fs::read_to_string(path).map_err(|error| io::Error::other(format!("{path}: {error}")))?;
    Ok(text.split_whitespace().take(2).collect::<Vec<_>>().join(" "))
}

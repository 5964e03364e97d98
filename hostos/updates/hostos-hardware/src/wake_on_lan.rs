//! Enables wake-on-LAN, so that a card turns the computer on when it receives a magic packet. Most drivers disable it
//! when they are loaded.
#![allow(unsafe_code, reason = "cards are configured by ioctl")]

use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;

/// `ETHTOOL_GWOL`, `ETHTOOL_SWOL` and `WAKE_MAGIC` of <linux/ethtool.h>.
const GET: u32 = 5;
const SET: u32 = 6;
const MAGIC_PACKET: u32 = 1 << 5;

/// `struct ethtool_wolinfo`.
#[repr(C)]
#[derive(Default)]
struct Settings {
    command: u32,
    supported: u32,
    enabled: u32,
    password: [u8; 6],
}

pub(crate) fn is_supported(interface: &str) -> bool {
    current(interface).is_ok_and(|settings| settings.supported & MAGIC_PACKET != 0)
}

/// Enables waking by magic packet, in addition to the card's other wake events.
pub fn arm(interface: &str) -> io::Result<()> {
    let current = current(interface)?;
    call(interface, Settings { command: SET, enabled: current.enabled | MAGIC_PACKET, ..current }).map(drop)
}

fn current(interface: &str) -> io::Result<Settings> {
    call(interface, Settings { command: GET, ..Settings::default() })
}

fn call(interface: &str, mut settings: Settings) -> io::Result<Settings> {
    let socket = UnixDatagram::unbound()?;
    // SAFETY: the structure consists of integers and a raw pointer, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (slot, byte) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(interface.bytes()) {
        *slot = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_data = (&raw mut settings).cast();
    // SAFETY: both structures have the kernel's layout and outlive the call.
    if unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL, &raw mut request) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(settings)
}

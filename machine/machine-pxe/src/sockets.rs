//! The boot server on a network of this workstation: DHCP on 67 (and 4011 for a proxy), TFTP on 69, HTTP. Ports below 1024 need
//! privileges. One thread for each socket and each HTTP connection.
//!
//! DHCP is tied to the interface that has the address: questions of other networks are not heard, answers to everybody
//! leave there whatever the default route says, and other networks may have a server on the same port.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::libc::{in_addr, in_pktinfo};
use nix::sys::socket::{
    AddressFamily, ControlMessage, MsgFlags, SockFlag, SockType, SockaddrIn, bind, sendmsg, setsockopt,
    socket, sockopt,
};

use crate::BootServer;
use crate::tftp::{self, ReadRequest, Step, Transfer};

/// How often a thread looks whether it is to end.
const TURN: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(30);
const MAX_HEAD: usize = 4096;
const BUSY: &[u8] = b"HTTP/1.1 503 Too Many Connections\r\nRetry-After: 5\r\nContent-Length: 0\r\n\r\n";
/// For the whole head of a request.
const HEAD_LIMIT: Duration = Duration::from_secs(10);
/// Of HTTP, and as many transfers of TFTP: some racks that are switched on together.
const CONNECTIONS: usize = 512;

/// Sockets that are bound already, so that a port that is taken is reported at once.
pub struct Sockets {
    address: Ipv4Addr,
    dhcp: UdpSocket,
    /// Port 4011, of a proxy.
    boot_server: Option<UdpSocket>,
    tftp: UdpSocket,
    http: TcpListener,
}

/// Which port was not to be had.
#[derive(Debug, thiserror::Error)]
#[error("could not bind {what}")]
pub struct BindError {
    what: String,
    #[source]
    source: io::Error,
}

impl Sockets {
    /// Binds them. DHCP hears everybody on the interface with this address, since clients without one send to everybody.
    ///
    /// # Errors
    /// No interface has the address, a port is taken, or needs privileges.
    pub fn bind(address: Ipv4Addr, http_port: u16, proxy: bool) -> Result<Self, BindError> {
        let failed = |what: String| move |source| BindError { what, source };
        let udp = |port: u16| {
            let what = format!("UDP {address}:{port}");
            let socket = UdpSocket::bind((address, port)).map_err(failed(what.clone()))?;
            socket.set_read_timeout(Some(TURN)).map_err(failed(what))?;
            Ok::<_, BindError>(socket)
        };
        let interface = interface(address).map_err(failed(format!("the address {address}")))?;
        let dhcp = broadcast_socket(&interface, 67)
            .map_err(failed(format!("UDP port 67 on {}", interface.to_string_lossy())))?;
        let boot_server = if proxy { Some(udp(4011)?) } else { None };
        let what = format!("TCP {address}:{http_port}");
        let http = TcpListener::bind((address, http_port)).map_err(failed(what.clone()))?;
        http.set_nonblocking(true).map_err(failed(what))?;
        Ok(Self { address, dhcp, boot_server, tftp: udp(69)?, http })
    }

    /// Serves until `stop` is set.
    pub fn serve(&self, boot_server: &BootServer, stop: &AtomicBool) {
        let limit = connection_limit::Limit::new("http", CONNECTIONS);
        thread::scope(|scope| {
            scope.spawn(|| serve_dhcp(boot_server, &self.dhcp, self.address, stop));
            if let Some(socket) = &self.boot_server {
                scope.spawn(|| serve_boot_server(boot_server, socket, stop));
            }
            scope.spawn(|| serve_tftp(boot_server, &self.tftp, stop));
            while !stop.load(Ordering::SeqCst) {
                match self.http.accept() {
                    Ok((mut stream, peer)) => {
                        let Ok(permit) = limit.admit(&stream) else {
                            // iPXE waits for `Retry-After` and tries again. It may have left already.
                            let _ = stream.write_all(BUSY);
                            continue;
                        };
                        scope.spawn(move || {
                            if let Err(error) = answer(boot_server, stream, peer) {
                                tracing::debug!(%peer, %error, "a connection broke off");
                            }
                            drop(permit);
                        });
                    }
                    Err(_) => thread::sleep(Duration::from_millis(20)),
                }
            }
        });
    }
}

/// The interface that has this address.
fn interface(address: Ipv4Addr) -> io::Result<OsString> {
    let mut others = Vec::new();
    for interface in getifaddrs()? {
        let own = interface.address.as_ref().and_then(|own| own.as_sockaddr_in()).map(SockaddrIn::ip);
        match own {
            Some(own) if own == address => return Ok(interface.interface_name.into()),
            Some(own) => others.push(format!("{own} ({})", interface.interface_name)),
            None => {}
        }
    }
    let message = format!("this workstation has no such address; it has {}", others.join(", "));
    Err(io::Error::new(io::ErrorKind::AddrNotAvailable, message))
}

/// Tied to the interface before the port is taken, so that it conflicts with servers of the same interface only.
fn broadcast_socket(interface: &OsString, port: u16) -> io::Result<UdpSocket> {
    let fd = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&fd, sockopt::BindToDevice, interface)?;
    bind(fd.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port)))?;
    let socket = UdpSocket::from(fd);
    socket.set_broadcast(true)?;
    socket.set_read_timeout(Some(TURN))?;
    Ok(socket)
}

fn serve_dhcp(boot_server: &BootServer, socket: &UdpSocket, own: Ipv4Addr, stop: &AtomicBool) {
    let mut buffer = [0; 2048];
    while !stop.load(Ordering::SeqCst) {
        let Ok((length, SocketAddr::V4(from))) = socket.recv_from(&mut buffer) else { continue };
        let Some(reply) = boot_server.dhcp(&buffer[..length]) else { continue };
        let to = if from.ip().is_unspecified() { SocketAddrV4::new(Ipv4Addr::BROADCAST, 68) } else { from };
        if let Err(error) = send_from(socket, own, to, &reply) {
            tracing::warn!(%to, %error, "a DHCP answer was not sent");
        }
    }
}

/// The interface may have several addresses; clients compare the sender with the server that the answer names.
fn send_from(socket: &UdpSocket, own: Ipv4Addr, to: SocketAddrV4, reply: &[u8]) -> nix::Result<usize> {
    let source = in_pktinfo {
        ipi_ifindex: 0,
        ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(own.octets()) },
        ipi_addr: in_addr { s_addr: 0 },
    };
    let (parts, to) = ([IoSlice::new(reply)], SockaddrIn::from(to));
    sendmsg(
        socket.as_raw_fd(),
        &parts,
        &[ControlMessage::Ipv4PacketInfo(&source)],
        MsgFlags::empty(),
        Some(&to),
    )
}

fn serve_boot_server(boot_server: &BootServer, socket: &UdpSocket, stop: &AtomicBool) {
    let mut buffer = [0; 2048];
    while !stop.load(Ordering::SeqCst) {
        let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
        let Some(reply) = boot_server.dhcp_on(4011, &buffer[..length]) else { continue };
        if let Err(error) = socket.send_to(&reply, from) {
            tracing::warn!(%from, %error, "a boot server's answer was not sent");
        }
    }
}

fn serve_tftp(boot_server: &BootServer, socket: &UdpSocket, stop: &AtomicBool) {
    let mut buffer = [0; 2048];
    // One socket serves all: a transfer is known by its client's address and port.
    let mut transfers: BTreeMap<SocketAddr, Transfer> = BTreeMap::new();
    while !stop.load(Ordering::SeqCst) {
        let now = Instant::now();
        if let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let datagram = &buffer[..length];
            let is_full = transfers.len() >= CONNECTIONS;
            let reply = match (ReadRequest::parse(datagram), transfers.get_mut(&from)) {
                (Some(_), None) if is_full => Step::Send(tftp::refusal("too many transfers; try again")),
                (Some(read_request), _) => match boot_server.tftp(&read_request) {
                    Ok(content) => {
                        let (transfer, first) = Transfer::begin(&read_request, content, now);
                        transfers.insert(from, transfer);
                        Step::Send(first)
                    }
                    Err(reason) => Step::Send(tftp::refusal(&reason)),
                },
                (None, Some(transfer)) => transfer.take(datagram, now),
                (None, None) => Step::Wait,
            };
            act(socket, &mut transfers, from, reply);
        }
        let due: Vec<(SocketAddr, Step)> =
            transfers.iter_mut().map(|(client, transfer)| (*client, transfer.tick(now))).collect();
        due.into_iter().for_each(|(client, step)| act(socket, &mut transfers, client, step));
    }
}

fn act(socket: &UdpSocket, transfers: &mut BTreeMap<SocketAddr, Transfer>, client: SocketAddr, step: Step) {
    match step {
        Step::Send(datagram) => {
            if let Err(error) = socket.send_to(&datagram, client) {
                tracing::debug!(%client, %error, "a block was not sent");
            }
        }
        Step::Wait => {}
        Step::Done => drop(transfers.remove(&client)),
    }
}

fn answer(boot_server: &BootServer, mut stream: TcpStream, peer: SocketAddr) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    let deadline = Instant::now() + HEAD_LIMIT;
    stream.set_write_timeout(Some(LIMIT))?;
    let mut head = Vec::new();
    let mut buffer = [0; 1024];
    while !head.windows(4).any(|window| window == b"\r\n\r\n") && head.len() < MAX_HEAD {
        // No time left is an error, too.
        stream.set_read_timeout(Some(deadline.saturating_duration_since(Instant::now())))?;
        match stream.read(&mut buffer)? {
            0 => return Ok(()),
            count => head.extend(&buffer[..count]),
        }
    }
    let text = String::from_utf8_lossy(&head);
    let mut words = text.split_whitespace();
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let answer = boot_server.http(target, peer.ip());
    stream.write_all(answer.head().as_bytes())?;
    if method == "GET" {
        stream.write_all(&answer.body)?;
    }
    stream.flush()
}

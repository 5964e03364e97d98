//! Runs the boot server on one of the workstation's networks. It serves DHCP on port 67 (a proxy also uses 68 and
//! 4011), TFTP on port 69, and HTTP. Ports below 1024 need privileges. Each socket and each HTTP connection has its own
//! thread.
//!
//! The DHCP sockets are bound to the interface that has the server's address. So requests from other networks are not
//! received, broadcasts leave on that interface regardless of the default route, and other networks may have a server
//! on the same port.

mod sudo;

use std::collections::BTreeMap;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::libc::{in_addr, in_pktinfo};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    AddressFamily, Backlog, ControlMessage, MsgFlags, SockFlag, SockType, SockaddrIn, bind, listen, sendmsg,
    setsockopt, socket, sockopt,
};

use crate::dhcp::Question;
use crate::interface::Interface;
use crate::sublease::Subleases;
use crate::tftp::{self, ReadRequest, Step, Transfer};
use crate::{Answer, BootServer, shim};

/// How often a thread checks whether it should stop.
const TURN: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(30);
const MAX_HEAD: usize = 4096;
const BUSY: &[u8] = b"HTTP/1.1 503 Too Many Connections\r\nRetry-After: 5\r\nContent-Length: 0\r\n\r\n";
/// The timeout for reading all headers of a request.
const HEAD_LIMIT: Duration = Duration::from_secs(10);
/// The maximum number of HTTP connections, and also of TFTP transfers. It allows for several racks that boot together.
const CONNECTIONS: usize = 512;
/// The size of the receive buffer, with room for one datagram from each client.
const RECEIVE_BUFFER: usize = CONNECTIONS * 2048;
const ALL_SERVERS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::BROADCAST, 67);
const ALL_CLIENTS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::BROADCAST, 68);

/// The logic of a server, separate from its sockets.
pub(crate) trait Service: Sync {
    /// The answer to a message on port 67 or 4011.
    fn dhcp(&self, port: u16, message: &[u8]) -> Option<Vec<u8>>;

    /// Returns whether this client, if it gets an answer, should start shim and GRUB.
    fn starts_shim(&self, question: &Question) -> bool;

    /// Returns a file to serve over TFTP, or an error message for the client.
    fn loader(&self, file: &str, peer: Ipv4Addr) -> Result<Arc<[u8]>, String>;

    /// The answer to `GET target`.
    fn http(&self, target: &str, peer: Ipv4Addr) -> Answer;
}

/// The server's sockets. They are bound before serving starts, so that a port that is in use is reported at once.
pub struct Sockets {
    address: Ipv4Addr,
    dhcp: UdpSocket,
    /// A proxy's socket on port 4011.
    boot_server: Option<UdpSocket>,
    /// Port 68, where a proxy hears the offers of the network's own server.
    offers: Option<UdpSocket>,
    tftp: UdpSocket,
    http: TcpListener,
}

/// The error for a port that could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("could not bind {what}")]
pub struct BindError {
    what: String,
    #[source]
    source: io::Error,
}

impl Sockets {
    /// Binds the sockets. DHCP listens on the whole interface that has `address`, because clients that have no address
    /// yet send broadcasts.
    ///
    /// # Errors
    /// No interface has the address, or a port is in use or needs privileges.
    pub fn bind(address: Ipv4Addr, http_port: u16, proxy: bool) -> Result<Self, BindError> {
        let failed = |what: String| move |source| BindError { what, source };
        let udp = |port: u16| {
            UdpSocket::bind((address, port))
                .and_then(prepare)
                .map_err(failed(format!("UDP {address}:{port}")))
        };
        let interface =
            Interface::with_address(address).map_err(failed(format!("the address {address}")))?.name;
        let dhcp = broadcast_socket(&interface, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 67))
            .map_err(failed(format!("UDP port 67 on {interface}")))?;
        let http = listener(address, http_port).map_err(failed(format!("TCP {address}:{http_port}")))?;
        let mut sockets = Self { address, dhcp, boot_server: None, offers: None, tftp: udp(69)?, http };
        if proxy {
            sockets.boot_server = Some(udp(4011)?);
            sockets.offers = broadcast_socket(&interface, ALL_CLIENTS)
                .inspect_err(|error| tracing::warn!(%error, "port 68 is unusable, so Secure Boot will fail"))
                .ok();
        }
        Ok(sockets)
    }

    /// Serves until `stop` is set.
    pub fn serve(&self, boot_server: &BootServer, stop: &AtomicBool) {
        self.run(boot_server, stop);
    }

    pub(crate) fn run(&self, service: &dyn Service, stop: &AtomicBool) {
        let limit = connection_limit::Limit::new("http", CONNECTIONS);
        thread::scope(|scope| {
            scope.spawn(|| self.serve_dhcp(service, stop));
            if let Some(socket) = &self.boot_server {
                scope.spawn(|| serve_boot_server(service, socket, stop));
            }
            scope.spawn(|| serve_tftp(service, &self.tftp, stop));
            while !stop.load(Ordering::SeqCst) {
                match self.http.accept() {
                    Ok((mut stream, SocketAddr::V4(peer))) => {
                        let Ok(permit) = limit.admit(&stream) else {
                            // iPXE waits for `Retry-After` and tries again. The write may fail if the client has
                            // already disconnected.
                            let _ = stream.write_all(BUSY);
                            continue;
                        };
                        scope.spawn(move || {
                            if let Err(error) = answer(service, stream, *peer.ip(), stop) {
                                tracing::debug!(%peer, %error, "a connection broke off");
                            }
                            drop(permit);
                        });
                    }
                    _ => thread::sleep(Duration::from_millis(20)),
                }
            }
        });
    }

    /// Serves DHCP. One thread reads both ports and prefers port 67, so that it sees a client's DHCPDISCOVER before the
    /// router's answer to it.
    fn serve_dhcp(&self, service: &dyn Service, stop: &AtomicBool) {
        let mut buffer = [0; 2048];
        let mut subleases = Subleases::new(self.address);
        let sockets: Vec<&UdpSocket> = [&self.dhcp].into_iter().chain(&self.offers).collect();
        while !stop.load(Ordering::SeqCst) {
            let Some(index) = first_readable(&sockets) else { continue };
            let Ok((length, SocketAddr::V4(from))) = sockets[index].recv_from(&mut buffer) else { continue };
            if index == 0 {
                self.answer_client(service, &mut subleases, &buffer[..length], from);
            } else if let Some(offer) = subleases.offer(&buffer[..length]) {
                self.send(&self.dhcp, ALL_CLIENTS, &offer);
            }
        }
    }

    fn answer_client(
        &self,
        service: &dyn Service,
        subleases: &mut Subleases,
        message: &[u8],
        from: SocketAddrV4,
    ) {
        let reply = service.dhcp(67, message);
        if let Some(reply) = &reply {
            self.send(&self.dhcp, if from.ip().is_unspecified() { ALL_CLIENTS } else { from }, reply);
        }
        let (Some(client_port), Some(question)) = (&self.offers, Question::parse(message)) else { return };
        if let Some(grant) = subleases.grant(&question) {
            self.send(&self.dhcp, ALL_CLIENTS, &grant.to_client);
            self.send(client_port, ALL_SERVERS, &grant.to_router);
        } else if reply.is_some() && service.starts_shim(&question) {
            subleases.begin(question);
        }
    }

    fn send(&self, socket: &UdpSocket, to: SocketAddrV4, message: &[u8]) {
        if let Err(error) = send_from(socket, self.address, to, message) {
            tracing::warn!(%to, %error, "a DHCP message was not sent");
        }
    }
}

/// Opens a broadcast socket. The socket is bound to the interface first and to the port second, so that it conflicts
/// only with servers on the same interface.
fn broadcast_socket(interface: &str, own: SocketAddrV4) -> io::Result<UdpSocket> {
    let fd = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&fd, sockopt::BindToDevice, &interface.into())?;
    // The workstation's own DHCP client also binds port 68. Both sockets get broadcasts, but only that client gets
    // unicast packets.
    setsockopt(&fd, sockopt::ReuseAddr, &(own == ALL_CLIENTS))?;
    setsockopt(&fd, sockopt::Broadcast, &true)?;
    bind(fd.as_raw_fd(), &SockaddrIn::from(own))?;
    prepare(fd.into())
}

fn prepare(socket: UdpSocket) -> io::Result<UdpSocket> {
    setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER)?;
    socket.set_read_timeout(Some(TURN))?;
    Ok(socket)
}

fn listener(address: Ipv4Addr, port: u16) -> io::Result<TcpListener> {
    let listener = TcpListener::bind((address, port))?;
    listen(&listener, Backlog::MAXCONN)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Waits up to one [`TURN`] for a datagram, and returns the index of the first readable socket.
fn first_readable(sockets: &[&UdpSocket]) -> Option<usize> {
    let mut polled: Vec<_> =
        sockets.iter().map(|socket| PollFd::new(socket.as_fd(), PollFlags::POLLIN)).collect();
    poll(&mut polled, PollTimeout::try_from(TURN).ok()?).ok()?;
    polled.iter().position(|socket| socket.any() == Some(true))
}

/// Sends a reply from the address `own`. The interface may have several addresses, and clients compare the sender with
/// the server that the reply names.
fn send_from(socket: &UdpSocket, own: Ipv4Addr, to: SocketAddrV4, reply: &[u8]) -> nix::Result<usize> {
    let source = in_pktinfo {
        ipi_ifindex: 0,
        ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(own.octets()) },
        ipi_addr: in_addr { s_addr: 0 },
    };
    let parts = [IoSlice::new(reply)];
    let to = SockaddrIn::from(to);
    sendmsg(
        socket.as_raw_fd(),
        &parts,
        &[ControlMessage::Ipv4PacketInfo(&source)],
        MsgFlags::empty(),
        Some(&to),
    )
}

fn serve_boot_server(service: &dyn Service, socket: &UdpSocket, stop: &AtomicBool) {
    let mut buffer = [0; 2048];
    while !stop.load(Ordering::SeqCst) {
        let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
        let Some(reply) = service.dhcp(4011, &buffer[..length]) else { continue };
        if let Err(error) = socket.send_to(&reply, from) {
            tracing::warn!(%from, %error, "a boot server's answer was not sent");
        }
    }
}

fn serve_tftp(service: &dyn Service, socket: &UdpSocket, stop: &AtomicBool) {
    let mut buffer = [0; 2048];
    // All transfers share one socket, and are identified by the client's address and port.
    let mut transfers: BTreeMap<SocketAddrV4, Transfer> = BTreeMap::new();
    let mut next_tick = Instant::now();
    while !stop.load(Ordering::SeqCst) {
        let now = Instant::now();
        if let Ok((length, SocketAddr::V4(from))) = socket.recv_from(&mut buffer) {
            let datagram = &buffer[..length];
            let is_full = transfers.len() >= CONNECTIONS;
            let reply = match (ReadRequest::parse(datagram), transfers.get_mut(&from)) {
                (Some(_), None) if is_full => Step::Send(tftp::refusal("too many transfers; try again")),
                (Some(read_request), _) => match service.loader(&read_request.file, *from.ip()) {
                    Ok(content) => {
                        let (transfer, first) = Transfer::begin(&read_request, content, now);
                        let is_for_grub = shim::is_for_grub(&read_request.file);
                        transfers.insert(from, if is_for_grub { transfer.pipelined() } else { transfer });
                        Step::Send(first)
                    }
                    Err(reason) => Step::Send(tftp::refusal(&reason)),
                },
                (None, Some(transfer)) => transfer.take(datagram, now),
                (None, None) => Step::Wait,
            };
            act(socket, &mut transfers, from, reply);
            while let Some(block) = transfers.get_mut(&from).and_then(Transfer::next_ahead) {
                act(socket, &mut transfers, from, Step::Send(block));
            }
        }
        if now < next_tick {
            continue;
        }
        next_tick = now + TURN;
        let due: Vec<(SocketAddrV4, Step)> =
            transfers.iter_mut().map(|(client, transfer)| (*client, transfer.tick(now))).collect();
        due.into_iter().for_each(|(client, step)| act(socket, &mut transfers, client, step));
    }
}

fn act(
    socket: &UdpSocket,
    transfers: &mut BTreeMap<SocketAddrV4, Transfer>,
    client: SocketAddrV4,
    step: Step,
) {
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

fn answer(service: &dyn Service, mut stream: TcpStream, peer: Ipv4Addr, stop: &AtomicBool) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    let deadline = Instant::now() + HEAD_LIMIT;
    stream.set_write_timeout(Some(LIMIT))?;
    let mut head = Vec::new();
    let mut buffer = [0; 1024];
    while !head.windows(4).any(|window| window == b"\r\n\r\n") && head.len() < MAX_HEAD {
        // A zero timeout is an error, so this also fails once the deadline has passed.
        stream.set_read_timeout(Some(deadline.saturating_duration_since(Instant::now())))?;
        match stream.read(&mut buffer)? {
            0 => return Ok(()),
            count => head.extend(&buffer[..count]),
        }
    }
    let text = String::from_utf8_lossy(&head);
    let mut words = text.split_whitespace();
    let method = words.next().unwrap_or_default();
    let target = words.next().unwrap_or_default();
    let answer = service.http(target, peer);
    stream.write_all(answer.head().as_bytes())?;
    if method == "GET" {
        for chunk in answer.body.chunks(1 << 18) {
            if stop.load(Ordering::SeqCst) {
                break;
            }
            stream.write_all(chunk)?;
        }
    }
    stream.flush()
}

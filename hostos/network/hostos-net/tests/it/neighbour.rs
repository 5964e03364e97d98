//! Sets up two connected network namespaces, one for the machine and one with a DHCP server and a router.

use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::sockopt::{BindToDevice, Broadcast, Ipv6MulticastHops, ReuseAddr};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, SockaddrIn6, bind, sendto,
    setsockopt, socket,
};

/// A handle with which a test configures and observes the machine's network peer.
#[derive(Clone, Default)]
pub(crate) struct Neighbour {
    /// Whether the DHCP server ignores all requests.
    pub(crate) mute: Arc<AtomicBool>,
    /// Whether the DHCP server revokes its address and offers none.
    pub(crate) refuse: Arc<AtomicBool>,
    /// Whether the DHCP server grants leases of only four seconds.
    pub(crate) brief: Arc<AtomicBool>,
    /// Whether the DHCP server sends classless routes, including the default route.
    pub(crate) classless: Arc<AtomicBool>,
    /// Whether IPv6 addresses come from DHCPv6 rather than from the router.
    pub(crate) managed: Arc<AtomicBool>,
    /// The options of each DHCP request received so far, as pairs of code and value.
    pub(crate) received: Arc<Mutex<Vec<Vec<(u8, Vec<u8>)>>>>,
    ended: Arc<AtomicBool>,
}

/// The address that the DHCP server grants.
pub(crate) const GIVEN: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 42);
const SERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::SeqCst);
    }
}

struct EndOnDrop {
    ended: Arc<AtomicBool>,
}

/// Runs `test` in a new network namespace whose `veth0` leads to a neighbour. Returns false if that cannot be set up.
pub(crate) fn with_neighbour(test: impl FnOnce(&Neighbour) + Send + 'static) -> bool {
    let able = nix::unistd::geteuid().is_root() && Command::new("ip").arg("-V").output().is_ok();
    if !able {
        must_run::skip("needs root and iproute2");
        return false;
    }
    let neighbour = Neighbour::default();
    let theirs = neighbour.clone();
    // A network namespace is a property of a thread, so each end of the veth pair gets its own thread.
    std::thread::spawn(move || {
        let _end = EndOnDrop { ended: theirs.ended.clone() };
        if unshare(CloneFlags::CLONE_NEWNET).is_err() {
            return must_run::skip("no network namespace can be made");
        }
        ip("link add veth0 type veth peer name veth1");
        let (sender, receiver) = mpsc::channel();
        let (go, gone) = mpsc::channel();
        let server = theirs.clone();
        let other = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).expect("the first one could be made");
            sender.send(nix::unistd::gettid()).expect("the receiver exists");
            gone.recv().expect("the cable is laid");
            server.serve();
        });
        let tid = receiver.recv().expect("the other end is there");
        ip(&format!("link set veth1 netns {tid}"));
        go.send(()).expect("the receiver exists");
        test(&theirs);
        theirs.ended.store(true, Ordering::SeqCst);
        other.join().expect("the other end ends");
    })
    .join()
    .expect("the test passes");
    true
}

/// Runs iproute2 in the namespace of this thread.
pub(crate) fn ip(words: &str) -> String {
    let output = Command::new("ip").args(words.split(' ')).output().expect("ip runs");
    assert!(output.status.success(), "ip {words}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

impl Neighbour {
    pub(crate) fn requests(&self) -> Vec<Vec<(u8, Vec<u8>)>> {
        self.received.lock().expect("no panic").clone()
    }

    fn serve(&self) {
        ip("link set lo up");
        ip(&format!("addr add {SERVER}/24 dev veth1"));
        ip("addr add fd00:77::1/64 dev veth1 nodad");
        ip("link set veth1 up");
        let fd =
            socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None).expect("a socket");
        setsockopt(&fd, ReuseAddr, &true).expect("set");
        setsockopt(&fd, Broadcast, &true).expect("set");
        setsockopt(&fd, BindToDevice, &"veth1".into()).expect("set");
        bind(fd.as_raw_fd(), &SockaddrIn::new(0, 0, 0, 0, 67)).expect("bound");
        let socket = UdpSocket::from(fd);
        socket.set_read_timeout(Some(Duration::from_millis(100))).expect("set");
        let sixth = crate::server6::Server::open("veth1");
        let mut packet = [0; 2048];
        let mut turns = 0u32;
        while !self.ended.load(Ordering::SeqCst) {
            let managed = self.managed.load(Ordering::SeqCst);
            if turns.is_multiple_of(5) {
                advertise(managed);
            }
            turns += 1;
            if managed {
                sixth.serve();
            }
            let Ok(length) = socket.recv(&mut packet) else { continue };
            let options = options(&packet[240..length]);
            let kind = options.iter().find(|(code, _)| *code == 53).map_or(0, |(_, value)| value[0]);
            self.received.lock().expect("no panic").push(options);
            if self.mute.load(Ordering::SeqCst) {
                continue;
            }
            let kind = match (kind, self.refuse.load(Ordering::SeqCst)) {
                (1, true) => continue,
                (1, false) => 2,
                (_, true) => 6,
                (_, false) => 5,
            };
            let mut more = Vec::new();
            if self.classless.load(Ordering::SeqCst) {
                more.push((
                    121,
                    vec![0, 10, 77, 0, 1, 24, 192, 0, 2, 10, 77, 0, 9, 32, 198, 51, 100, 7, 0, 0, 0, 0],
                ));
            }
            let seconds = if self.brief.load(Ordering::SeqCst) { 4 } else { 3600 };
            let answer = reply(&packet[..240], kind, seconds, more);
            // Reply by unicast if the client already has an address.
            let to: [u8; 4] = packet[12..16].try_into().expect("four bytes");
            let to =
                Some(Ipv4Addr::from(to)).filter(|to| !to.is_unspecified()).unwrap_or(Ipv4Addr::BROADCAST);
            let _ = socket.send_to(&answer, (to, 68));
        }
    }
}

fn options(mut bytes: &[u8]) -> Vec<(u8, Vec<u8>)> {
    let mut found = Vec::new();
    while let [code, length, rest @ ..] = bytes {
        if *code == 255 || rest.len() < usize::from(*length) {
            break;
        }
        found.push((*code, rest[..usize::from(*length)].to_vec()));
        bytes = &rest[usize::from(*length)..];
    }
    found
}

fn reply(request: &[u8], kind: u8, seconds: u32, more: Vec<(u8, Vec<u8>)>) -> Vec<u8> {
    let mut packet = request.to_vec();
    packet[0] = 2;
    packet[16..20].copy_from_slice(&GIVEN.octets());
    for (code, value) in [
        (53, vec![kind]),
        (54, SERVER.octets().to_vec()),
        (51, seconds.to_be_bytes().to_vec()),
        (1, vec![255, 255, 255, 0]),
        (3, SERVER.octets().to_vec()),
        (6, vec![10, 77, 0, 53]),
        (15, b"lan.test".to_vec()),
        (12, b"given-name".to_vec()),
        (26, 1450u16.to_be_bytes().to_vec()),
        (42, vec![10, 77, 0, 123]),
    ]
    .into_iter()
    .chain(more)
    {
        packet.push(code);
        packet.push(u8::try_from(value.len()).expect("short"));
        packet.extend(value);
    }
    packet.push(255);
    packet
}

/// Advertises fd00:77::/64 and a name server in it. With `managed`, the prefix is not for autoconfiguration.
fn advertise(managed: bool) {
    let (flags, prefix) = if managed { (0x80, 0x80) } else { (0, 0xC0) };
    let mut message = vec![134, 0, 0, 0, 64, flags, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0];
    message.extend([3, 4, 64, prefix, 0, 0, 14, 16, 0, 0, 14, 16, 0, 0, 0, 0]);
    message.extend("fd00:77::".parse::<std::net::Ipv6Addr>().expect("an address").octets());
    message.extend([25, 3, 0, 0, 0, 0, 14, 16]);
    message.extend("fd00:77::53".parse::<std::net::Ipv6Addr>().expect("an address").octets());
    let flags = SockFlag::SOCK_CLOEXEC;
    let Ok(fd) = socket(AddressFamily::Inet6, SockType::Raw, flags, SockProtocol::IcmpV6) else { return };
    let ready = setsockopt(&fd, BindToDevice, &"veth1".into())
        .and_then(|()| setsockopt(&fd, Ipv6MulticastHops, &255));
    if ready.is_ok() {
        let everyone = std::net::SocketAddrV6::new("ff02::1".parse().expect("an address"), 0, 0, 0);
        // Sending fails during duplicate address detection. The advertisement will be sent again.
        let _ = sendto(fd.as_raw_fd(), &message, &SockaddrIn6::from(everyone), MsgFlags::empty());
    }
}

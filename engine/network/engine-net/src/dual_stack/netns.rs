//! Manages a container's network namespace, which is pinned to a file.
//!
//! The namespace is created before the container, so that its interfaces are ready when the program starts. A restarted
//! engine finds it by its path. Operations inside it run on a separate thread, since a namespace belongs to a thread.
#![allow(unsafe_code, reason = "setns and mount")]

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::dual_stack::error::NetError;
use crate::dual_stack::mac::parse_mac;
use crate::dual_stack::model::{DefaultRoutes, Endpoint, Network};
use crate::dual_stack::netlink::Socket;
use crate::dual_stack::nft::bridged_packets_are_filtered;
use crate::dual_stack::{bridge, readiness, route};

/// An open namespace.
#[derive(Debug)]
pub struct Netns {
    path: PathBuf,
    file: File,
    /// A routing netlink socket that was opened inside the namespace.
    inside: Mutex<Socket>,
}

/// The settings of the bridge's end of a container's veth pair.
#[derive(Clone, Copy)]
pub(crate) struct BridgePort {
    /// The index of the bridge.
    pub(crate) bridge: u32,
    pub(crate) mtu: u32,
    pub(crate) hairpin: bool,
}

impl Netns {
    /// Creates a namespace pinned at `path`. Its loopback is up, and IPv6 is disabled on all other interfaces.
    pub fn create(path: &Path) -> Result<Self, NetError> {
        let at = |source| NetError::Namespace { path: path.to_owned(), source };
        create_mount_point(path).map_err(at)?;
        let made = on_own_thread(|| {
            // SAFETY: this thread alone leaves its namespace, and ends soon.
            check(unsafe { libc::unshare(libc::CLONE_NEWNET) })?;
            let file = File::open("/proc/thread-self/ns/net")?;
            bind_mount(Path::new("/proc/thread-self/ns/net"), path)?;
            // Disable IPv6 on interfaces that are added later. This fails on a kernel without IPv6.
            let _ = std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1");
            Ok((file, Socket::open(libc::NETLINK_ROUTE)?))
        });
        match made {
            Ok((file, mut socket)) => {
                socket.batch(&mut [route::set_up("lo")])?;
                Ok(Self { path: path.to_owned(), file, inside: Mutex::new(socket) })
            }
            Err(error) => {
                let _ = Self::remove(path);
                Err(at(error))
            }
        }
    }

    /// Opens an existing namespace: a pinned one, or `/proc/PID/ns/net`.
    pub fn open(path: &Path) -> Result<Self, NetError> {
        let at = |source| NetError::Namespace { path: path.to_owned(), source };
        let file = File::open(path).map_err(at)?;
        let socket = inside(&file, || Socket::open(libc::NETLINK_ROUTE)).map_err(at)?;
        Ok(Self { path: path.to_owned(), file, inside: Mutex::new(socket) })
    }

    /// Pins the namespace of a process, `/proc/PID/ns/net`, at `path`.
    pub fn pin(source: &Path, path: &Path) -> Result<Self, NetError> {
        let pinned = create_mount_point(path).and_then(|()| bind_mount(source, path));
        pinned.map_err(|source| {
            let _ = Self::remove(path);
            NetError::Namespace { path: path.to_owned(), source }
        })?;
        Self::open(path)
    }

    /// Unpins the namespace. After its last user exits, the kernel deletes its interfaces in the background. Never
    /// delete a veth explicitly, which is slow.
    pub fn remove(path: &Path) -> io::Result<()> {
        let text = c_path(path)?;
        // SAFETY: text outlives the call.
        unsafe { libc::umount2(text.as_ptr(), libc::MNT_DETACH) };
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the container's interface in a network. This takes one netlink message on the host and one batch inside
    /// the namespace.
    pub fn connect(
        &self,
        endpoint: &Endpoint,
        network: &Network,
        routes: DefaultRoutes,
    ) -> Result<(), NetError> {
        let mut host = route::open()?;
        let bridge = route::index_of_name(&network.bridge)
            .ok_or_else(|| NetError::NoBridge(network.bridge.clone()))?;
        let port = BridgePort { bridge, mtu: network.mtu, hairpin: bridged_packets_are_filtered(false) };
        self.add_interface(&mut host, port, endpoint)?;
        if !network.icc {
            host.batch(&mut [route::set_group(&endpoint.host_interface, super::nft::NO_ICC_GROUP)])?;
        }
        // A bridge port forwards IPv6 packets even with IPv6 disabled. With IPv6 enabled, each port has its own routes,
        // and the kernel walks all of them whenever one port changes. The write fails on a kernel without IPv6.
        let _ =
            std::fs::write(format!("/proc/sys/net/ipv6/conf/{}/disable_ipv6", endpoint.host_interface), "1");
        self.configure_or_delete(&mut host, port, endpoint, routes)
    }

    /// Connects this namespace to a bridge. The bridge is in the namespace in which the netlink socket `host` was
    /// opened.
    pub(crate) fn plug_into(
        &self,
        host: &mut Socket,
        port: BridgePort,
        endpoint: &Endpoint,
        routes: DefaultRoutes,
    ) -> Result<(), NetError> {
        self.add_interface(host, port, endpoint)?;
        self.configure_or_delete(host, port, endpoint, routes)
    }

    fn add_interface(
        &self,
        host: &mut Socket,
        port: BridgePort,
        endpoint: &Endpoint,
    ) -> Result<(), NetError> {
        let mac = parse_mac(&endpoint.mac).ok_or_else(|| NetError::BadMac(endpoint.mac.clone()))?;
        let veth = route::Veth {
            name: &endpoint.host_interface,
            bridge: port.bridge,
            peer: &endpoint.interface,
            peer_mac: mac,
            peer_namespace: self.file.as_fd(),
            mtu: port.mtu,
        };
        let mut batch = vec![route::add_veth(&veth)];
        if port.hairpin {
            batch.push(route::set_hairpin(&endpoint.host_interface));
        }
        host.batch(&mut batch)?;
        Ok(())
    }

    fn configure_or_delete(
        &self,
        host: &mut Socket,
        port: BridgePort,
        endpoint: &Endpoint,
        routes: DefaultRoutes,
    ) -> Result<(), NetError> {
        self.configure(endpoint, routes)
            .and_then(|()| Ok(readiness::wait_for_port(host, &endpoint.host_interface, port.bridge)?))
            .inspect_err(|_| {
                let _ = host.batch(&mut [route::delete_link(&endpoint.host_interface)]);
            })
    }

    fn configure(&self, endpoint: &Endpoint, routes: DefaultRoutes) -> Result<(), NetError> {
        self.set_sysctls(endpoint)?;
        let mut inside = self.lock();
        let index = route::index_of(&mut inside, &endpoint.interface)?
            .ok_or_else(|| NetError::NoInterface(endpoint.interface.clone()))?;
        let mut batch = Vec::with_capacity(5);
        batch
            .extend(endpoint.addresses().map(|(address, prefix)| route::add_address(index, address, prefix)));
        // IPv6 is disabled on the interface unless the endpoint has an IPv6 address.
        let local = endpoint.link_local.iter().filter(|a| a.is_ipv4() || endpoint.address6.is_some());
        batch.extend(local.map(|a| route::add_address(index, *a, if a.is_ipv4() { 16 } else { 64 })));
        batch.push(route::set_up(&endpoint.interface));
        if routes.ipv4
            && let Some(gateway) = endpoint.gateway
        {
            batch.push(route::add_default_route(gateway.into()));
        }
        if routes.ipv6
            && let Some(gateway) = endpoint.gateway6
        {
            batch.push(route::add_default_route(gateway.into()));
        }
        inside.batch(&mut batch)?;
        if let Some(address) = endpoint.address6 {
            readiness::wait_for_ipv6(&mut inside, index, address)?;
        }
        Ok(())
    }

    /// Sets the interface's sysctls. IPv6 stays disabled on an interface until it has an IPv6 address.
    fn set_sysctls(&self, endpoint: &Endpoint) -> Result<(), NetError> {
        let ipv6 = format!("net/ipv6/conf/{}/disable_ipv6", endpoint.interface);
        let ipv6 = endpoint.address6.map(|_| (ipv6, "0".to_owned()));
        let own = endpoint
            .sysctls
            .iter()
            .map(|(key, value)| (key.replace("IFNAME", &endpoint.interface), value.clone()));
        let wanted: Vec<(String, String)> = ipv6.into_iter().chain(own).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        self.enter(|| {
            wanted.iter().try_for_each(|(key, value)| {
                let path = format!("/proc/sys/{key}");
                std::fs::write(&path, value).map_err(|source| NetError::Sysctl { path, source })
            })
        })
    }

    /// Tells the neighbours the endpoint's MAC address, by gratuitous ARP and a neighbour advertisement.
    pub fn advertise(&self, endpoint: &Endpoint) -> Result<(), NetError> {
        let name = &endpoint.interface;
        let ipv4 = endpoint.address.map(|_| format!("/proc/sys/net/ipv4/conf/{name}/arp_notify"));
        let ipv6 = endpoint.address6.map(|_| format!("/proc/sys/net/ipv6/conf/{name}/ndisc_notify"));
        self.enter(|| ipv4.iter().chain(&ipv6).try_for_each(|path| bridge::set_sysctl(path, "1")))?;
        // With these sysctls, the kernel sends both announcements whenever the MAC address is set, even to the same
        // value.
        let mac = parse_mac(&endpoint.mac).ok_or_else(|| NetError::BadMac(endpoint.mac.clone()))?;
        let mut set_mac = route::set_up(name);
        set_mac.attribute(libc::IFLA_ADDRESS, &mac);
        Ok(self.lock().batch(&mut [set_mac])?)
    }

    /// Deletes an endpoint's interface. This takes about 30 ms, so use it only for `network disconnect` and for a
    /// namespace that outlives its container.
    pub fn disconnect(&self, endpoint: &Endpoint) -> Result<(), NetError> {
        match self.lock().batch(&mut [route::delete_link(&endpoint.interface)]) {
            Err(error) if error.errno() == Some(libc::ENODEV) => Ok(()),
            other => other.map_err(Into::into),
        }
    }

    /// Replaces the default route of a family; `None` removes it.
    pub fn set_default_route(&self, ipv6: bool, gateway: Option<IpAddr>) -> Result<(), NetError> {
        let mut inside = self.lock();
        match inside.batch(&mut [route::delete_default_route(ipv6)]) {
            // A missing route or an unsupported address family is not an error.
            Err(error)
                if !matches!(error.errno(), Some(libc::ESRCH | libc::EAFNOSUPPORT | libc::EOPNOTSUPP)) =>
            {
                return Err(error.into());
            }
            _ => {}
        }
        if let Some(gateway) = gateway {
            inside.batch(&mut [route::add_default_route(gateway)])?;
        }
        Ok(())
    }

    /// The first free `ethN`.
    pub fn free_interface(&self) -> Result<String, NetError> {
        let mut inside = self.lock();
        for number in 0..1000 {
            let name = format!("eth{number}");
            if route::index_of(&mut inside, &name)?.is_none() {
                return Ok(name);
            }
        }
        Err(NetError::NoInterface("eth0 to eth999 are all taken".into()))
    }

    /// Binds a UDP and a TCP socket to `address` inside the namespace.
    pub fn bind_dns(&self, address: (Ipv4Addr, u16)) -> io::Result<(UdpSocket, TcpListener)> {
        inside(&self.file, || {
            let udp = UdpSocket::bind(address)?;
            let tcp = TcpListener::bind(address)?;
            udp.set_nonblocking(true)?;
            tcp.set_nonblocking(true)?;
            Ok((udp, tcp))
        })
    }

    /// Runs `work` on a thread inside the namespace and waits for it.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        inside(&self.file, work)
    }

    /// Runs `work` inside the namespace like [`Netns::run`], but with this crate's error type.
    pub(crate) fn enter(&self, work: impl FnOnce() -> Result<(), NetError> + Send) -> Result<(), NetError> {
        self.run(|| Ok(work())).map_err(|source| NetError::Namespace { path: self.path.clone(), source })?
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// Locks the namespace's route socket.
    pub(crate) fn lock(&self) -> std::sync::MutexGuard<'_, Socket> {
        self.inside.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

fn create_mount_point(path: &Path) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    File::create_new(path).or_else(|error| replace_stale(path, error)).map(drop)
}

fn replace_stale(path: &Path, error: io::Error) -> io::Result<File> {
    if error.kind() != io::ErrorKind::AlreadyExists {
        return Err(error);
    }
    Netns::remove(path)?;
    File::create_new(path)
}

pub(crate) fn inside<T: Send>(
    namespace: &File,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    on_own_thread(|| {
        // SAFETY: this thread alone changes its namespace, and ends soon.
        check(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) })?;
        work()
    })
}

fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("netns".into()).stack_size(256 * 1024);
        match thread.spawn_scoped(scope, work)?.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

fn bind_mount(source: &Path, target: &Path) -> io::Result<()> {
    let source = c_path(source)?;
    let target = c_path(target)?;
    // SAFETY: both paths outlive the call.
    check(unsafe {
        libc::mount(source.as_ptr(), target.as_ptr(), std::ptr::null(), libc::MS_BIND, std::ptr::null())
    })
}

fn c_path(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes()).map_err(|_| io::ErrorKind::InvalidInput.into())
}

fn check(result: i32) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

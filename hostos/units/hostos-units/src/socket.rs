//! Opens and holds the sockets of socket units.
#![allow(unsafe_code, reason = "descriptors that arrive by number are taken over")]

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrLike, SockaddrStorage, UnixAddr, VsockAddr, bind,
    listen, setsockopt, socket, sockopt,
};
use unit_file::UnitName;
use units_core::UnitId;
use units_core::config::triggers::{Address, Ipv6Only, Listen, SocketConfig};
use units_core::host::Launch;

/// The open sockets of all socket units.
#[derive(Debug, Default)]
pub(crate) struct Sockets {
    listeners: HashMap<UnitId, Vec<OwnedFd>>,
    /// With `Accept=yes`: the connection of each instance.
    pub(crate) connections: BTreeMap<UnitName, OwnedFd>,
}

impl Sockets {
    /// Opens all sockets of a unit or none; returns warnings.
    pub(crate) fn open(&mut self, id: UnitId, config: &SocketConfig) -> Result<Vec<String>, String> {
        let one = |address| {
            open(address, config).map_err(|error| format!("could not listen on {address}: {error}"))
        };
        self.listeners.insert(id, config.listen.iter().map(one).collect::<Result<_, _>>()?);
        let Some(path) = config.listen.iter().find_map(Listen::path) else { return Ok(Vec::new()) };
        let link = |link: &PathBuf| {
            let _ = std::fs::remove_file(link);
            let error = std::os::unix::fs::symlink(path, link).err()?;
            Some(format!("could not make link {}: {error}", link.display()))
        };
        Ok(config.links.iter().filter_map(link).collect())
    }

    pub(crate) fn of(&self, id: UnitId) -> &[OwnedFd] {
        self.listeners.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn close(&mut self, id: UnitId) {
        self.listeners.remove(&id);
    }

    /// Accepts at most one connection from each socket of a unit.
    pub(crate) fn accept(&self, id: UnitId) -> Vec<OwnedFd> {
        let accept = |fd: &OwnedFd| nix::sys::socket::accept4(fd, SockFlag::SOCK_CLOEXEC).ok();
        self.of(id).iter().filter_map(accept).collect()
    }

    /// Returns the names and descriptors to pass to a main process: its connection, then its sockets.
    pub(crate) fn passed_to<'a>(&self, launch: &'a Launch<'_>) -> (Vec<&'a str>, Vec<OwnedFd>) {
        let connection = self.connections.get(launch.name).map(|fd| ("connection", fd));
        let listeners = launch
            .sockets
            .iter()
            .flat_map(|(id, name)| self.of(*id).iter().map(move |fd| (name.as_str(), fd)));
        connection
            .into_iter()
            .chain(listeners)
            .filter_map(|(name, fd)| Some((name, fd.try_clone().ok()?)))
            .unzip()
    }
}

fn open(wanted: &Listen, config: &SocketConfig) -> std::io::Result<OwnedFd> {
    let (kind, address) = match wanted {
        Listen::Fifo(path) => return open_fifo(path, config),
        Listen::Stream(address) => (SockType::Stream, address),
        Listen::Datagram(address) => (SockType::Datagram, address),
        Listen::SequentialPacket(address) => (SockType::SeqPacket, address),
    };
    let fd = match address {
        Address::Path(path) => {
            make_parent(path, config)?;
            let _ = std::fs::remove_file(path);
            let fd = bound(AddressFamily::Unix, kind, &UnixAddr::new(path.as_path())?, config)?;
            set_owner(path, config)?;
            fd
        }
        Address::Abstract(name) => {
            bound(AddressFamily::Unix, kind, &UnixAddr::new_abstract(name.as_bytes())?, config)?
        }
        Address::Vsock(cid, port) => bound(AddressFamily::Vsock, kind, &VsockAddr::new(*cid, *port), config)?,
        Address::Inet(address) => bound_inet(kind, *address, config)?,
        // A kernel without IPv6 refuses the family, not the address.
        Address::Port(port) => match bound_inet(kind, (Ipv6Addr::UNSPECIFIED, *port).into(), config) {
            Err(error) if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => {
                bound_inet(kind, (Ipv4Addr::UNSPECIFIED, *port).into(), config)?
            }
            result => result?,
        },
    };
    if kind != SockType::Datagram {
        listen(&fd, Backlog::new(config.backlog.min(4096)).unwrap_or(Backlog::MAXCONN))?;
    }
    Ok(fd)
}

fn bound_inet(kind: SockType, address: SocketAddr, config: &SocketConfig) -> std::io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    bound(family, kind, &SockaddrStorage::from(address), config)
}

fn bound(
    family: AddressFamily,
    kind: SockType,
    address: &dyn SockaddrLike,
    config: &SocketConfig,
) -> std::io::Result<OwnedFd> {
    let fd = socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
    if config.pass_credentials && family == AddressFamily::Unix {
        setsockopt(&fd, sockopt::PassCred, &true)?;
    }
    // The `Force` options can exceed the system's limit on buffer sizes, but only root may use them.
    if let Some(size) = config.receive_buffer {
        setsockopt(&fd, sockopt::RcvBufForce, &size).or_else(|_| setsockopt(&fd, sockopt::RcvBuf, &size))?;
    }
    if let Some(size) = config.send_buffer {
        setsockopt(&fd, sockopt::SndBufForce, &size).or_else(|_| setsockopt(&fd, sockopt::SndBuf, &size))?;
    }
    if matches!(family, AddressFamily::Inet | AddressFamily::Inet6) {
        set_inet_options(&fd, family, kind, config)?;
    }
    bind(fd.as_raw_fd(), address)?;
    Ok(fd)
}

fn set_inet_options(
    fd: &OwnedFd,
    family: AddressFamily,
    kind: SockType,
    config: &SocketConfig,
) -> std::io::Result<()> {
    setsockopt(fd, sockopt::ReuseAddr, &true)?;
    if family == AddressFamily::Inet6 && config.ipv6_only != Ipv6Only::Default {
        setsockopt(fd, sockopt::Ipv6V6Only, &(config.ipv6_only == Ipv6Only::Only))?;
    }
    if config.reuse_port {
        setsockopt(fd, sockopt::ReusePort, &true)?;
    }
    if config.free_bind {
        setsockopt(fd, sockopt::IpFreebind, &true)?;
    }
    if config.broadcast && kind == SockType::Datagram {
        setsockopt(fd, sockopt::Broadcast, &true)?;
    }
    if config.keep_alive {
        setsockopt(fd, sockopt::KeepAlive, &true)?;
    }
    if config.no_delay && kind == SockType::Stream {
        setsockopt(fd, sockopt::TcpNoDelay, &true)?;
    }
    if let Some(device) = &config.device {
        setsockopt(fd, sockopt::BindToDevice, &std::ffi::OsString::from(device))?;
    }
    Ok(())
}

fn open_fifo(path: &Path, config: &SocketConfig) -> std::io::Result<OwnedFd> {
    use std::os::unix::fs::OpenOptionsExt as _;
    make_parent(path, config)?;
    match nix::unistd::mkfifo(path, nix::sys::stat::Mode::from_bits_truncate(config.mode)) {
        Err(nix::Error::EEXIST) | Ok(()) => {}
        Err(error) => return Err(error.into()),
    }
    set_owner(path, config)?;
    let file =
        std::fs::OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    Ok(file.into())
}

fn make_parent(path: &Path, config: &SocketConfig) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    let make = |parent| std::fs::DirBuilder::new().recursive(true).mode(config.directory_mode).create(parent);
    path.parent().map_or(Ok(()), make)
}

fn set_owner(path: &Path, config: &SocketConfig) -> std::io::Result<()> {
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(config.mode))?;
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let user = config.user.as_deref().and_then(|user| crate::host::find_user(&passwd, user));
    let group = config.group.as_deref().and_then(|group| passwd_file::gid(&groups, group));
    let gid = group.or(user.as_ref().map(|user| user.gid));
    if user.is_some() || gid.is_some() {
        std::os::unix::fs::chown(path, user.map(|user| user.uid), gid)?;
    }
    Ok(())
}

/// Closes descriptors that came with a message and are not wanted.
pub(crate) fn close_all(fds: &[RawFd]) {
    for fd in fds {
        // SAFETY: the kernel has just made them for this process, and they have no other owner.
        drop(unsafe { OwnedFd::from_raw_fd(*fd) });
    }
}

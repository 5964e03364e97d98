//! The Linux implementation, which uses `/proc`, pidfd, inotify and reflinks.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::socket::{
    self, AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, getsockopt, sockopt,
};
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, PidfdGetfdFlags, Resource, Rlimit, getrlimit, pidfd_getfd, pidfd_open, prlimit,
};

/// Returns a process's start time, which distinguishes it from a later process with the same PID. Returns `None` once
/// it has exited, even if it is a zombie.
pub fn start_time(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The process name, in parentheses, may contain any character. Count from the last `)` to reach field 22.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?;
    if matches!(state, "Z" | "X") {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

/// The arguments of a process, each followed by a zero byte.
pub fn command_line(pid: i32) -> Option<Vec<u8>> {
    fs::read(format!("/proc/{pid}/cmdline")).ok()
}

/// Whether a process was sent one of these signals, and has it blocked.
pub fn has_pending_signal(pid: i32, signals: &[Signal]) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    signals.iter().any(|signal| mask & (1 << (*signal as u32 - 1)) != 0)
}

/// Whether this process is in the control group of this name.
pub fn is_in_control_group(name: &str) -> bool {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    groups.lines().any(|line| line.rsplit('/').next() == Some(name))
}

/// Lists the deleted files that processes still hold open, each with the PID of its process. A process is examined only
/// if its [`command_line`] contains `marker`, which must not be empty. Other users' processes are skipped.
pub fn deleted_open_files(marker: &[u8]) -> Vec<(i32, PathBuf)> {
    let entries = |dir: &str| fs::read_dir(dir).into_iter().flatten().flatten();
    let is_marked =
        |pid: &i32| command_line(*pid).is_some_and(|line| line.windows(marker.len()).any(|it| it == marker));
    let mut files = Vec::new();
    for pid in
        entries("/proc").filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()).filter(is_marked)
    {
        for target in entries(&format!("/proc/{pid}/fd")).filter_map(|fd| fs::read_link(fd.path()).ok()) {
            if let Some(path) = target.as_os_str().as_bytes().strip_suffix(b" (deleted)") {
                files.push((pid, PathBuf::from(OsStr::from_bytes(path))));
            }
        }
    }
    files
}

/// A descriptor that becomes readable when the process ends; `None` if it is gone already.
pub fn watch_exit(pid: i32) -> io::Result<Option<OwnedFd>> {
    match pid_of(pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty())) {
        Ok(handle) => Ok(Some(handle)),
        Err(Errno::SRCH) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn pid_of(pid: i32) -> Result<Pid, Errno> {
    Pid::from_raw(pid).ok_or(Errno::SRCH)
}

/// The process at the other end of a unix socket; `None` if it is in another PID namespace.
pub fn peer_pid(socket: BorrowedFd<'_>) -> io::Result<Option<i32>> {
    // rustix is not used here, because its PID type cannot hold the 0 that stands for a peer in another PID namespace.
    let pid = getsockopt(&socket, sockopt::PeerCredentials)?.pid();
    Ok((pid != 0).then_some(pid))
}

/// Sets the backlog of another process's listening sockets. Any of `descriptors` that is not a listening socket is
/// skipped. This needs the right to trace that process. Under Yama's `ptrace_scope=1`, only the process's ancestors
/// have that right.
pub fn set_backlogs(pid: i32, descriptors: &[RawFd], backlog: i32) -> io::Result<()> {
    let process = pidfd_open(pid_of(pid)?, PidfdFlags::empty())?;
    for &descriptor in descriptors {
        let socket = match pidfd_getfd(&process, descriptor, PidfdGetfdFlags::empty()) {
            Err(Errno::BADF) => continue,
            result => result?,
        };
        // The listener may have been closed, and its number may be another socket's by now.
        if rustix::net::sockopt::socket_acceptconn(&socket) == Ok(true) {
            rustix::net::listen(&socket, backlog)?;
        }
    }
    Ok(())
}

/// Sets another process's limit on open files to `count`, or to this process's hard limit if that is lower.
pub fn set_descriptor_limit(pid: i32, count: u64) -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let limit = Rlimit { current: Some(maximum.map_or(count, |it| it.min(count))), maximum };
    prlimit(Some(pid_of(pid)?), Resource::Nofile, limit)?;
    Ok(())
}

/// Makes this process a child subreaper, so that it remains an ancestor of the processes that it starts even if they
/// daemonise.
pub fn adopt_descendants() -> io::Result<()> {
    Ok(nix::sys::prctl::set_child_subreaper(true)?)
}

/// A descriptor that becomes readable after a write to a file, or to any file in a directory.
#[derive(Debug)]
pub struct WriteWatch {
    inotify: Inotify,
}

impl WriteWatch {
    pub fn new(path: &Path) -> nix::Result<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        inotify.add_watch(path, AddWatchFlags::IN_MODIFY)?;
        Ok(Self { inotify })
    }

    /// Discards the pending write notifications without blocking.
    pub fn clear(&self) {
        while self.inotify.read_events().is_ok_and(|events| !events.is_empty()) {}
    }
}

impl AsFd for WriteWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.inotify.as_fd()
    }
}

/// A descriptor that becomes readable when an event occurs, and stays readable until it is cleared. It does not
/// identify the event.
#[derive(Debug)]
pub struct Notifications {
    fd: OwnedFd,
}

impl Notifications {
    /// Notifies when the file is removed, replaced or renamed, or when a directory above it is renamed.
    pub fn of_displacement(path: &Path) -> io::Result<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        // Removing or replacing the file changes its link count, which `IN_ATTRIB` reports.
        inotify.add_watch(path, AddWatchFlags::IN_ATTRIB | AddWatchFlags::IN_MOVE_SELF)?;
        for dir in path.ancestors().skip(1) {
            inotify.add_watch(dir, AddWatchFlags::IN_MOVE_SELF)?;
        }
        inotify.as_fd().try_clone_to_owned().map(|fd| Self { fd })
    }

    /// Notifies when the [`routes`] change.
    pub fn of_routes() -> io::Result<Self> {
        // Watch addresses too, because the kernel does not report routes that are removed along with their address.
        let groups = nix::libc::RTMGRP_IPV4_ROUTE | nix::libc::RTMGRP_IPV4_IFADDR;
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let events =
            socket::socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        socket::bind(events.as_raw_fd(), &NetlinkAddr::new(0, groups.cast_unsigned()))?;
        Ok(Self { fd: events })
    }

    /// Notifies when this process receives one of these signals, which it must have blocked.
    pub fn of_signals(signals: &[Signal]) -> io::Result<Self> {
        let mask: SigSet = signals.iter().copied().collect();
        let events = SignalFd::with_flags(&mask, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?;
        events.as_fd().try_clone_to_owned().map(|fd| Self { fd })
    }

    /// Discards the pending events, and returns whether there were any. Never blocks.
    pub fn clear(&self) -> bool {
        let mut buffer = [0_u8; 4096];
        let reads = std::iter::repeat_with(|| rustix::io::read(&self.fd, &mut buffer[..]));
        reads.take_while(|read| matches!(read, Ok(1..) | Err(Errno::NOBUFS))).count() > 0
    }
}

impl AsFd for Notifications {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Makes the empty file `target` share the blocks of `source`. Fails unless the filesystem supports this, as btrfs and
/// XFS do.
pub fn clone_file(source: &File, target: &File) -> io::Result<()> {
    Ok(rustix::fs::ioctl_ficlone(target, source)?)
}

/// The flag that opens a directory only for looking up names in it, which needs no read permission.
pub const SEARCH_ONLY: OFlag = OFlag::O_PATH;

/// A directory of sockets whose path may exceed the 107 bytes that a socket address allows.
#[derive(Debug)]
pub struct SocketDir {
    dir: File,
}

impl SocketDir {
    pub fn open(dir: &Path) -> io::Result<Self> {
        File::open(dir).map(|dir| Self { dir })
    }

    /// Returns a short path to the socket `name`, valid in this process until `self` is dropped.
    pub fn path(&self, name: &str) -> String {
        format!("/proc/self/fd/{}/{name}", self.dir.as_raw_fd())
    }

    /// Returns a short path to the socket `name` that this user's other processes can use too.
    pub fn shared_path(&self, name: &str) -> String {
        format!("/proc/{}/fd/{}/{name}", std::process::id(), self.dir.as_raw_fd())
    }
}

/// Returns an id that changes at each boot of the workstation, or an empty string if it is unknown.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// The workstation's memory in MiB.
pub fn total_memory() -> Option<u64> {
    let figures = fs::read_to_string("/proc/meminfo").ok()?;
    let total = figures.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? >> 10)
}

/// Returns two numbers: how many threads are runnable at this moment, and how many CPUs they share. A thread is
/// runnable if it is running or waiting for a CPU, so the caller counts too.
pub fn runnable_threads_and_cpus() -> Option<(usize, usize)> {
    let figures = fs::read_to_string("/proc/stat").ok()?;
    let threads = figures.lines().find_map(|line| line.strip_prefix("procs_running "))?.parse().ok()?;
    let cpus = figures.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "));
    Some((threads, cpus.count()))
}

/// The lowest port that a user other than root may listen on.
pub fn first_unprivileged_port() -> u16 {
    let setting = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").unwrap_or_default();
    setting.trim().parse().unwrap_or(1024)
}

/// The TCP ports on which any program listens, once for each socket.
pub fn listening_ports() -> Vec<u16> {
    const LISTENING: &str = "0A";
    let port = |line: &str| {
        let mut fields = line.split_whitespace();
        let (_, number) = fields.nth(1)?.split_once(':')?;
        let state = fields.nth(1)?;
        if state == LISTENING { u16::from_str_radix(number, 16).ok() } else { None }
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(port).collect()
}

/// The local addresses of all programs' unconnected UDP sockets.
pub fn udp_listeners() -> Vec<SocketAddr> {
    const UNCONNECTED: &str = "07";
    let listener = |line: &str| {
        let mut fields = line.split_whitespace();
        let (words, port) = fields.nth(1)?.split_once(':')?;
        if fields.nth(1)? != UNCONNECTED {
            return None;
        }
        let mut bytes: Vec<u8> = Vec::new();
        for at in (0..words.len()).step_by(8) {
            bytes.extend(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
        }
        let address = match <[u8; 16]>::try_from(&bytes[..]) {
            Ok(six) => IpAddr::from(six).to_canonical(),
            Err(_) => IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?),
        };
        Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
    };
    let tables = ["/proc/net/udp", "/proc/net/udp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(listener).collect()
}

/// The interface, destination and prefix length of each IPv4 route of the main table.
pub fn routes() -> Vec<(String, Ipv4Addr, u8)> {
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok();
        let destination = number(1)?;
        let mask = number(7)?;
        Some((fields[0].to_owned(), destination.to_ne_bytes().into(), mask.count_ones() as u8))
    };
    fs::read_to_string("/proc/net/route").unwrap_or_default().lines().filter_map(route).collect()
}

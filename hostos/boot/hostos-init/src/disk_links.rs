//! Maintains the links below `/dev/disk`, as udev does on other distributions.
//!
//! A device is examined when the kernel announces it, and whenever a program closes it after writing. Devices are
//! examined on a separate thread, so a slow disk delays nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io, thread};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};
use nix::sys::socket::{self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType};

/// The pause for collecting a burst of events, as when a partition table is reread.
const PAUSE: Duration = Duration::from_millis(50);

/// Creates the links in the background, and keeps them current until the process ends.
pub(crate) fn start() -> io::Result<()> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let events = socket::socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        flags,
        SockProtocol::NetlinkKObjectUEvent,
    )?;
    socket::bind(events.as_raw_fd(), &NetlinkAddr::new(0, 1))?;
    let writes = Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK)?;
    let builder = thread::Builder::new().name("disk-links".to_owned()).stack_size(128 * 1024);
    builder.spawn(move || follow(&events, &writes)).map(drop)
}

/// Runs `udevadm settle` or `udevadm trigger`. When either returns, the links of all present devices exist.
pub fn udevadm(args: Vec<OsString>) -> ExitCode {
    if !args.get(1).is_some_and(|command| command == "settle" || command == "trigger") {
        eprintln!("udevadm: there is no udev; `settle` and `trigger` update the links below /dev/disk");
        return ExitCode::from(2);
    }
    match Links::default().update(&devices()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("udevadm: cannot update /dev/disk: {error}");
            ExitCode::FAILURE
        }
    }
}

fn follow(events: &OwnedFd, writes: &Inotify) {
    let mut links = Links::default();
    let mut changed = devices();
    let mut watched: BTreeMap<String, WatchDescriptor> = BTreeMap::new();
    loop {
        if changed.iter().any(|name| name.starts_with("nvme")) {
            crate::disk_timeout::raise();
        }
        for name in &changed {
            match writes.add_watch(&Path::new("/dev").join(name), AddWatchFlags::IN_CLOSE_WRITE) {
                Ok(watch) => watched.insert(name.clone(), watch),
                Err(_) => watched.remove(name),
            };
        }
        if !changed.is_empty()
            && let Err(error) = links.update(&std::mem::take(&mut changed))
        {
            tracing::warn!(%error, "links below /dev/disk not updated");
        }
        let mut sources = [events.as_fd(), writes.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let _ = poll(&mut sources, PollTimeout::NONE);
        thread::sleep(PAUSE);
        let mut event = [0; 2048];
        loop {
            match socket::recv(events.as_raw_fd(), &mut event, MsgFlags::empty()) {
                Ok(length) => changed.extend(block_device(&event[..length])),
                // Events were lost.
                Err(Errno::ENOBUFS) => changed.extend(devices().into_iter().chain(watched.keys().cloned())),
                Err(_) => break,
            }
        }
        for write in writes.read_events().unwrap_or_default() {
            // A write to a disk may change its partitions. Their names begin with the disk's name.
            let disk = watched.iter().find(|(_, watch)| **watch == write.wd).map(|(name, _)| name.as_str());
            changed
                .extend(watched.keys().filter(|name| disk.is_some_and(|it| name.starts_with(it))).cloned());
        }
    }
}

fn devices() -> BTreeSet<String> {
    let entries = fs::read_dir("/sys/class/block").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// The name of the block device that an event of the kernel is about.
fn block_device(event: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(event);
    let name = text.split('\0').find_map(|field| field.strip_prefix("DEVNAME="))?;
    text.split('\0').any(|field| field == "SUBSYSTEM=block").then(|| name.to_owned())
}

/// The links that each device claims.
#[derive(Default)]
struct Links {
    by_device: BTreeMap<String, Vec<String>>,
}

impl Links {
    /// Updates the links of the changed devices. If two devices claim the same link, the link points to the device
    /// whose name sorts first.
    fn update(&mut self, changed: &BTreeSet<String>) -> io::Result<()> {
        let mut affected = BTreeSet::new();
        for name in changed {
            let links = block_devices::links_of(&Path::new("/dev").join(name));
            affected.extend(self.by_device.remove(name).into_iter().flatten().chain(links.clone()));
            if !links.is_empty() {
                self.by_device.insert(name.clone(), links);
            }
        }
        let results = affected.iter().map(|link| {
            let owner =
                self.by_device.iter().find(|(_, links)| links.contains(link)).map(|(name, _)| name.as_str());
            point(&Path::new("/dev/disk").join(link), owner)
        });
        // Try every link before returning an error, so that one overlong name does not prevent the other links.
        let errors: Vec<_> = results.filter_map(Result::err).collect();
        errors.into_iter().next().map_or(Ok(()), Err)
    }
}

/// Points a link at a device atomically, or removes the link if `device` is `None`.
fn point(link: &Path, device: Option<&str>) -> io::Result<()> {
    let target = device.map(|name| Path::new("../..").join(name));
    if fs::read_link(link).ok() == target {
        return Ok(());
    }
    let Some(target) = target else { return fs::remove_file(link) };
    let fresh = format!("/dev/disk/.new-{}", std::process::id());
    fs::create_dir_all(link.parent().unwrap_or(link))?;
    let _ = fs::remove_file(&fresh);
    std::os::unix::fs::symlink(target, &fresh)?;
    fs::rename(fresh, link)
}

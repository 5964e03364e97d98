//! Loads the drivers for a machine's devices, as udev does on other distributions.
//!
//! The drivers are listed in the table `load.devices`, which `images` writes. Each line has a driver's files, a tab,
//! and the patterns of the driver's devices.

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use kernel_settings::alias_matches;
use nix::errno::Errno;
use nix::sys::socket::{self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use crate::modules;

const BUSES: [&str; 11] =
    ["acpi", "pci", "virtio", "vmbus", "xen", "usb", "hid", "mmc", "scsi", "auxiliary", "platform"];

/// The buses on which the kernel lists devices that a device tree describes. The list is empty except on Arm.
const BOARD_BUSES: &[&str] = if cfg!(target_arch = "aarch64") { &["amba", "mdio_bus"] } else { &[] };

/// The CPU's model and features, which select the drivers of its sensors and of KVM.
const CPU: &str = "/sys/devices/system/cpu/modalias";

/// The multicast group of the kernel's own events.
const KERNEL_EVENTS: u32 = 1;

/// A driver loader that remembers which devices it has handled.
#[derive(Debug)]
pub struct Drivers {
    tree: PathBuf,
    tried: BTreeSet<String>,
}

/// Uses the modules of the running kernel.
impl Default for Drivers {
    fn default() -> Self {
        let release = nix::sys::utsname::uname().map(|system| system.release().to_owned());
        Self::in_tree(&Path::new("/usr/lib/modules").join(release.unwrap_or_default()))
    }
}

impl Drivers {
    pub(crate) fn in_tree(tree: &Path) -> Self {
        Self { tree: tree.to_owned(), tried: BTreeSet::new() }
    }

    /// Loads the drivers of new devices, and of any devices that those drivers reveal. A controller's disks may appear
    /// shortly after its driver, so callers repeat this while they wait for a disk.
    pub fn load_missing(&mut self) {
        loop {
            let mut devices = without_driver();
            devices.retain(|alias| self.tried.insert(alias.clone()));
            if devices.is_empty() {
                return;
            }
            let table = fs::read_to_string(self.tree.join("load.devices")).unwrap_or_default();
            let drivers = drivers_of(&table, &devices);
            for files in &drivers {
                // A driver that does not suit this machine refuses to load.
                let _ = files.split(' ').try_for_each(|file| modules::load(&self.tree.join(file)).map(drop));
            }
            if drivers.is_empty() {
                return;
            }
        }
    }

    /// Loads the missing drivers now, and then handles new devices on a thread that runs until the process ends. Also
    /// creates the device nodes that load a module when opened, such as `/dev/mapper/control`. PID 1 calls this.
    pub fn start(mut self) -> io::Result<()> {
        let events = subscribe();
        self.load_missing();
        for line in fs::read_to_string(self.tree.join("modules.devname")).unwrap_or_default().lines() {
            // Errors are ignored, because the node already exists if its module is loaded.
            let _ = create_node(line);
        }
        let events = events?;
        let builder = thread::Builder::new().name("drivers".to_owned()).stack_size(128 * 1024);
        builder.spawn(move || self.follow(&events)).map(drop)
    }

    fn follow(&mut self, events: &OwnedFd) {
        let mut event = [0; 2048];
        loop {
            match socket::recv(events.as_raw_fd(), &mut event, MsgFlags::empty()) {
                Ok(length) if !announces_device(&event[..length]) => {}
                // Also rescan if events were lost, because they may have announced devices.
                Ok(_) | Err(Errno::ENOBUFS | Errno::EINTR) => self.load_missing(),
                Err(_) => return,
            }
        }
    }
}

fn subscribe() -> io::Result<OwnedFd> {
    let protocol = SockProtocol::NetlinkKObjectUEvent;
    let events =
        socket::socket(AddressFamily::Netlink, SockType::Datagram, SockFlag::SOCK_CLOEXEC, protocol)?;
    socket::bind(events.as_raw_fd(), &NetlinkAddr::new(0, KERNEL_EVENTS))?;
    Ok(events)
}

fn announces_device(event: &[u8]) -> bool {
    event.starts_with(b"add@") && event.split(|byte| *byte == 0).any(|field| field.starts_with(b"MODALIAS="))
}

/// Returns the aliases of the devices that have no driver. The CPU's alias is always included, because the CPU has
/// several drivers.
fn without_driver() -> Vec<String> {
    let buses = BUSES.iter().chain(BOARD_BUSES);
    let devices = buses.flat_map(|bus| fs::read_dir(format!("/sys/bus/{bus}/devices"))).flatten().flatten();
    let alias = |device: PathBuf| {
        // Read `uevent`, because devices on an MMC bus show their alias only in that file.
        let event = fs::read_to_string(device.join("uevent")).ok()?;
        let value = |key: &str| event.lines().find_map(|line| line.strip_prefix(key));
        if value("DRIVER=").is_some() {
            return None;
        }
        value("MODALIAS=").map(str::to_owned)
    };
    let cpu = fs::read_to_string(CPU).ok().map(|alias| alias.trim().to_owned());
    devices.filter_map(|device| alias(device.path())).chain(cpu).collect()
}

/// Returns the files of each driver that matches one of `devices`. The result keeps the table's order, because the
/// order of loading decides how network interfaces are numbered.
fn drivers_of<'a>(table: &'a str, devices: &[String]) -> Vec<&'a str> {
    let serves = |pattern: &str| devices.iter().any(|device| alias_matches(pattern, device));
    let drivers = table.lines().filter_map(|line| line.split_once('\t'));
    drivers.filter(|(_, patterns)| patterns.split(' ').any(serves)).map(|(files, _)| files).collect()
}

/// Creates a device node from a line such as `dm_mod mapper/control c10:236`.
fn create_node(line: &str) -> Option<()> {
    let (name, numbers) = line.split_once(' ')?.1.split_once(" c")?;
    let (major, minor) = numbers.split_once(':')?;
    let path = Path::new("/dev").join(name);
    fs::create_dir_all(path.parent()?).ok()?;
    mknod(&path, SFlag::S_IFCHR, Mode::empty(), makedev(major.parse().ok()?, minor.parse().ok()?)).ok()?;
    let mode = if matches!(name, "fuse" | "net/tun") { 0o666 } else { 0o600 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drivers_come_in_the_order_of_the_table() {
        let table =
            "dca.ko igb.ko\tpci:v8086d10C9* pci:v8086d10E6*\nena.ko\tpci:v1D0F*\nsd_mod.ko\tscsi:t-0x00*\n";
        let devices = ["scsi:t-0x00", "pci:v8086d10E6sv0", "pci:v1234"].map(String::from);
        assert_eq!(drivers_of(table, &devices), ["dca.ko igb.ko", "sd_mod.ko"]);
    }

    #[test]
    fn the_interfaces_of_containers_cause_no_search() {
        assert!(announces_device(b"add@/devices/pci0/1\0ACTION=add\0MODALIAS=pci:v1\0"));
        assert!(!announces_device(b"add@/devices/virtual/net/veth0\0ACTION=add\0INTERFACE=veth0\0"));
    }
}

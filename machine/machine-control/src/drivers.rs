//! The table of drivers. Commands query a driver's capabilities instead of its name. Only `joined` knows names, because
//! that is all it has of another workstation's drivers.

use std::path::Path;

use machine_driver::{DriverKind, Hypervisor};
use machine_types::Record;

use crate::failure::Failure;
use crate::joined::{self, Membership};

/// The built-in drivers. The first is the default.
pub const BUILT_IN: &[&dyn DriverKind] = &[
    machine_driver_qemu::DRIVER,
    machine_driver_amazonec2::DRIVER,
    machine_driver_digitalocean::DRIVER,
    machine_driver_hetzner::DRIVER,
    machine_driver_proxmox::DRIVER,
    machine_driver_metal::DRIVER,
    machine_driver_generic::GENERIC,
    machine_driver_generic::NONE,
];

pub fn default_name() -> &'static str {
    BUILT_IN[0].info().name
}

fn built_in(name: &str) -> Option<&'static dyn DriverKind> {
    BUILT_IN.iter().copied().find(|kind| kind.info().name == name)
}

/// Returns the built-in drivers, then those on `PATH`.
pub fn all() -> Vec<&'static dyn DriverKind> {
    let external =
        machine_driver_external::all().into_iter().filter(|kind| built_in(kind.info().name).is_none());
    BUILT_IN.iter().copied().chain(external).collect()
}

/// Returns the driver of a stored machine. This includes the drivers of machines that joined by themselves, which
/// `--driver` does not offer.
pub(crate) fn of(record: &Record) -> Result<&'static dyn DriverKind, Failure> {
    match joined::KINDS.into_iter().find(|kind| kind.info().name == record.driver_name) {
        Some(kind) if Membership::of(record).is_some() => Ok(kind),
        _ => find(&record.driver_name),
    }
}

/// Returns the driver of this name.
pub fn find(name: &str) -> Result<&'static dyn DriverKind, Failure> {
    built_in(name).or_else(|| machine_driver_external::find(name)).ok_or_else(|| {
        let names: Vec<&str> = all().iter().map(|kind| kind.info().name).collect();
        let plugin = format!("docker-machine-driver-{name}");
        Failure::compat(format!(
            "Driver \"{name}\" not found. Do you have the plugin binary \"{plugin}\" accessible in your PATH?"
        ))
        .hint(format!("the drivers are {}; others must be on PATH", names.join(", ")))
    })
}

/// Returns the name of the serial console's socket in a machine's directory. If the driver has no such socket, the
/// error tells the user where to find the console.
pub fn console(driver: &str) -> Result<&'static str, &'static str> {
    match driver {
        machine_driver_qemu::NAME => Ok(machine_driver_qemu::files::CONSOLE),
        "amazonec2" => Err("in the EC2 console, select the instance, then Connect and EC2 serial console"),
        "digitalocean" => Err("in DigitalOcean's control panel, open the droplet's Recovery Console"),
        "hetzner" => Err("in Hetzner's Cloud Console, open the server and choose Console"),
        "proxmox" => {
            Err("open the VM's Console in Proxmox's web interface, or run `qm terminal VMID` on its node")
        }
        _ => Err("use its screen, its management controller, or its provider's web console"),
    }
}

fn hypervisors() -> impl Iterator<Item = (&'static str, &'static dyn Hypervisor)> {
    BUILT_IN.iter().filter_map(|kind| Some((kind.info().name, kind.hypervisor()?)))
}

/// Returns the driver that runs imported machines, with its name.
pub fn importer() -> Result<(&'static str, &'static dyn Hypervisor), Failure> {
    hypervisors().next().ok_or_else(|| Failure::new("no driver runs machines on this workstation"))
}

/// Kills local machines whose directory was deleted or replaced, and returns their number.
pub fn kill_orphans(dir: &Path) -> usize {
    hypervisors().map(|(_, hypervisor)| hypervisor.kill_orphans(dir)).sum()
}

/// Kills the local machine in `dir`. Use this when the machine's record is unreadable.
pub fn kill_unrecorded(dir: &Path) -> Result<(), Failure> {
    Ok(hypervisors().try_for_each(|(_, hypervisor)| hypervisor.kill_unrecorded(dir))?)
}

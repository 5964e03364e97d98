//! Checks that an installed system could find a disk. A running system has drivers for many more disk controllers than
//! the small initramfs that has to find the boot disk.

use std::fs;
use std::path::Path;

use install_api::takeover::Drivers;

use crate::disks::in_sysfs;

/// Reads a release's list of drivers. Returns `None` if there is no such list, as in older releases.
#[must_use]
pub fn read(path: &Path) -> Option<Drivers> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Returns the kernel modules that the disk `device` needs, and that a release with `drivers` cannot load at boot.
#[must_use]
pub fn missing(device: &Path, drivers: &Drivers) -> Vec<String> {
    let mut needed = modules(&in_sysfs(device));
    needed.retain(|module| !drivers.boot.contains(module));
    needed
}

/// Lists the modules that drive the disk in the sysfs `directory`, and each device between it and its PCI controller.
/// A driver without a module is part of the kernel.
fn modules(directory: &Path) -> Vec<String> {
    let link_name = |link: &Path| Some(fs::read_link(link).ok()?.file_name()?.to_str()?.to_owned());
    let Ok(disk) = fs::canonicalize(directory.join("device")) else { return Vec::new() };
    let mut modules = Vec::new();
    for device in disk.ancestors() {
        modules.extend(link_name(&device.join("driver/module")));
        if link_name(&device.join("subsystem")).is_some_and(|bus| bus == "pci") {
            break;
        }
    }
    modules.dedup();
    modules
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_disk_needs_the_modules_up_to_its_controller() {
        let sys = tempfile::tempdir().unwrap();
        let mut device = sys.path().to_owned();
        for (name, bus, module) in [
            ("bridge", "pci", Some("shpchp")),
            ("controller", "pci", Some("mvsas")),
            ("host0", "scsi", None),
            ("0:0:0:0", "scsi", Some("sd_mod")),
        ] {
            device.push(name);
            fs::create_dir_all(device.join("driver")).unwrap();
            symlink(format!("../bus/{bus}"), device.join("subsystem")).unwrap();
            if let Some(module) = module {
                symlink(format!("../module/{module}"), device.join("driver/module")).unwrap();
            }
        }
        assert_eq!(modules(sys.path()), [""; 0]);
        symlink(&device, sys.path().join("device")).unwrap();
        assert_eq!(modules(sys.path()), ["sd_mod", "mvsas"]);
    }
}

//! Loads the drivers of the disks and network cards that a machine has, as udev does elsewhere.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

const BUSES: [&str; 4] = ["pci", "virtio", "xen", "scsi"];

/// Remembers the devices whose driver was looked for.
#[derive(Debug, Default)]
pub struct Drivers {
    tried: BTreeSet<String>,
}

impl Drivers {
    /// Runs `modprobe` for new devices without a driver. A controller's disks appear a moment after its driver, so
    /// callers repeat this while they wait for one. In PID 1 it may only be called before the supervisor runs.
    pub fn load_missing(&mut self) {
        let devices =
            BUSES.iter().flat_map(|bus| fs::read_dir(format!("/sys/bus/{bus}/devices"))).flatten().flatten();
        let aliases: Vec<String> = devices
            .filter(|device| !device.path().join("driver").exists())
            .filter_map(|device| {
                Some(fs::read_to_string(device.path().join("modalias")).ok()?.trim().to_owned())
            })
            // Of PCI devices, the classes storage and network.
            .filter(|alias| !alias.starts_with("pci:") || alias.contains("bc01") || alias.contains("bc02"))
            .filter(|alias| self.tried.insert(alias.clone()))
            .collect();
        if !aliases.is_empty() {
            // It fails for each device that the image has no driver for.
            let _ = Command::new("/usr/bin/modprobe").arg("-aq").args(aliases).status();
        }
    }
}

//! Describes the computer's hardware for `hostos` and PID 1. Only [`boot_entry`] and [`wake_on_lan`] change anything.

pub mod boot_drivers;
pub mod boot_entry;
pub mod cards;
pub mod disks;
pub mod wake_on_lan;

use std::fs;
use std::path::Path;

use hostos_api::Arch;
use install_api::{Firmware, Hardware};

/// Describes this computer. Only root can see what its disks hold.
#[must_use]
pub fn describe() -> Hardware {
    let cpus = text("/proc/cpuinfo");
    let memory = text("/proc/meminfo");
    let kibibytes =
        values(&memory, "MemTotal").find_map(|value| value.strip_suffix(" kB")?.parse::<u64>().ok());
    let mut hardware = Hardware::default();
    hardware.installer = install_api::is_installer(&text("/proc/cmdline"));
    hardware.model = model();
    hardware.arch = Arch::NATIVE.to_string();
    hardware.cpu_model = values(&cpus, "model name").next().unwrap_or_default().to_owned();
    hardware.cpus = values(&cpus, "processor").count();
    hardware.memory = kibibytes.unwrap_or(0) << 10;
    hardware.firmware = firmware();
    hardware.cards = cards::all();
    hardware.disks = disks::all();
    hardware
}

/// The vendor and model, as firmware or the device tree names them.
#[must_use]
pub fn model() -> String {
    let named =
        format!("{} {}", text("/sys/class/dmi/id/sys_vendor"), text("/sys/class/dmi/id/product_name"));
    let model = if named.trim().is_empty() { text("/sys/firmware/devicetree/base/model") } else { named };
    model.replace(char::is_control, " ").trim().to_owned()
}

fn firmware() -> Firmware {
    let variables = Path::new(boot_entry::VARIABLES);
    if !variables.exists() {
        Firmware::Bios
    } else if boot_entry::read(variables, "SecureBoot").is_ok_and(|value| value == [1]) {
        Firmware::SecureBoot
    } else {
        Firmware::Uefi
    }
}

/// Returns the value of each `key: value` line in `text` that has this key.
fn values<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.filter(move |(name, _)| name.trim() == key).map(|(_, value)| value.trim())
}

/// Returns the trimmed text of a kernel file, or an empty string if the file is missing.
fn text(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).trim().to_owned()
}

/// Returns the sorted names of the subdirectories of `directory` that have an entry named `file`.
fn entries_with(directory: &Path, file: &str) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| directory.join(name).join(file).exists());
    names.sort();
    names
}

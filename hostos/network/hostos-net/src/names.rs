//! systemd's predictable interface names, derived from sysfs as systemd.net-naming-scheme(7) describes them.
//!
//! They are set as alternative names, because renaming `eth0` would break existing configs.

use std::fs;
use std::path::Path;

/// Returns a network card's PCI address, such as `0000:00:03.0`. `interface` is the directory of the card's interface
/// in sysfs.
pub(crate) fn pci_address(interface: &Path) -> Option<String> {
    let mut device = fs::canonicalize(interface.join("device")).ok()?;
    if device.file_name()?.to_str()?.starts_with("virtio") {
        device.pop();
    }
    let address = device.file_name()?.to_str()?;
    split_address(address).map(|_| address.to_owned())
}

/// Splits a PCI address into domain, bus, slot and function.
fn split_address(address: &str) -> Option<[u32; 4]> {
    if address.len() < "0000:00:00.0".len() {
        return None;
    }
    let parts = address.split([':', '.']).map(|part| u32::from_str_radix(part, 16).ok());
    parts.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// Returns an interface's names derived from its firmware index, its slot, its path and its permanent address. `sys` is
/// the path of `/sys`.
pub(crate) fn predictable(sys: &Path, interface: &str, permanent: &[u8]) -> Vec<String> {
    let interface = sys.join("class/net").join(interface);
    let mut names = by_location(sys, &interface).unwrap_or_default();
    if let Some(number) = text(&interface.join("device/nodename")).strip_prefix("device/vif/") {
        names.push(format!("enX{number}"));
    }
    if permanent.len() == 6 {
        names.push(permanent.iter().fold("enx".to_owned(), |name, byte| format!("{name}{byte:02x}")));
    }
    names
}

fn by_location(sys: &Path, interface: &Path) -> Option<Vec<String>> {
    let address = pci_address(interface)?;
    let [domain, bus, slot, function] = split_address(&address)?;
    let card = sys.join("bus/pci/devices").join(&address);
    let number = |path: &Path| text(path).parse::<u32>().ok();
    let port = match (text(&interface.join("phys_port_name")), number(&interface.join("dev_port"))) {
        (name, _) if !name.is_empty() => format!("n{name}"),
        (_, Some(port @ 1..)) => format!("d{port}"),
        _ => String::new(),
    };
    let function = function + if number(&card.join("ari_enabled")) == Some(1) { 8 * slot } else { 0 };
    let function = if function > 0 || has_functions(&card) { format!("f{function}") } else { String::new() };
    let domain = if domain > 0 { format!("P{domain}") } else { String::new() };
    let index = number(&card.join("acpi_index")).or_else(|| number(&card.join("index")));
    let slots = fs::read_dir(sys.join("bus/pci/slots")).into_iter().flatten().flatten();
    let mut own = slots.filter(|it| text(&it.path().join("address")) == address[..address.len() - 2]);
    let hotplug = own.find_map(|it| it.file_name().to_str()?.parse::<u32>().ok());
    let hotplug = hotplug.or_else(|| number(&card.join("firmware_node/sun"))).filter(|slot| *slot > 0);
    let names = [
        index.filter(|index| *index <= 65_535).map(|index| format!("eno{index}{port}")),
        hotplug.map(|slot| format!("en{domain}s{slot}{function}{port}")),
        Some(format!("en{domain}p{bus}s{slot}{function}{port}")),
    ];
    Some(names.into_iter().flatten().collect())
}

/// Whether a PCI card has several functions, according to the header type in its configuration space.
fn has_functions(card: &Path) -> bool {
    use std::os::unix::fs::FileExt as _;
    let mut byte = [0];
    fs::File::open(card.join("config")).and_then(|file| file.read_exact_at(&mut byte, 14)).is_ok()
        && byte[0] >= 128
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the predictable names of `eth0` in a fake sysfs. `address` is the card's PCI address, and `device` is
    /// the path of the interface's device within the card's directory.
    fn names(address: &str, device: &str, files: &[(&str, &str)]) -> String {
        let sys = tempfile::tempdir().unwrap();
        let card = format!("bus/pci/devices/{address}");
        let device = sys.path().join(&card).join(device);
        fs::create_dir_all(&device).unwrap();
        fs::create_dir_all(sys.path().join("class/net/eth0")).unwrap();
        std::os::unix::fs::symlink(device, sys.path().join("class/net/eth0/device")).unwrap();
        for (path, text) in files {
            let path = sys.path().join(path.replace("CARD", &card));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        predictable(sys.path(), "eth0", &[0x52, 0x54, 0, 0xab, 1, 2]).join(" ")
    }

    #[test]
    fn a_virtio_card_is_named_after_its_slot_and_its_path() {
        let slots =
            [("bus/pci/slots/17/address", "0000:00:11\n"), ("bus/pci/slots/18/address", "0000:00:12\n")];
        assert_eq!(names("0000:00:12.0", "virtio1", &slots), "ens18 enp0s18 enx525400ab0102");
    }

    #[test]
    fn functions_ports_and_domains_are_part_of_a_name() {
        let files = [("CARD/acpi_index", "2\n"), ("class/net/eth0/phys_port_name", "p1\n")];
        assert_eq!(names("0001:3b:00.1", "", &files), "eno2np1 enP1p59s0f1np1 enx525400ab0102");
    }
}

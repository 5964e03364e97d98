//! Detects a machine's cloud from its kernel command line and firmware strings.

use std::fs;
use std::path::Path;

const ARGUMENT: &str = "ignition.platform.id=";

/// The product names and chassis asset tags that identify OpenStack's instances. The firmware's vendor cannot identify
/// them, because it names the OpenStack distribution.
const OPENSTACK: [&str; 5] =
    ["OpenStack Nova", "OpenStack Compute", "OpenTelekomCloud", "SAP CCloud VM", "HUAWEICLOUD"];

/// A cloud with a metadata service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Platform {
    /// DigitalOcean's droplets.
    DigitalOcean,
    /// Amazon's EC2 instances.
    Ec2,
    /// Instances of an OpenStack cloud, which may have a config drive instead.
    OpenStack,
    /// Hetzner Cloud's servers.
    Hetzner,
}

/// The firmware's description of the machine, from sysfs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Firmware {
    /// The value of `sys_vendor`.
    pub vendor: String,
    /// The value of `board_asset_tag`, which is the instance id on newer EC2 instances.
    pub asset: String,
    /// The value of `bios_version`, which identifies older EC2 instances.
    pub bios: String,
}

impl Firmware {
    /// Reads this machine's firmware strings below `sys`.
    #[must_use]
    pub fn read(sys: &Path) -> Self {
        let line = |name| dmi(sys, name);
        Self { vendor: line("sys_vendor"), asset: line("board_asset_tag"), bios: line("bios_version") }
    }
}

fn dmi(sys: &Path, name: &str) -> String {
    fs::read_to_string(sys.join("class/dmi/id").join(name)).unwrap_or_default().trim().to_owned()
}

impl Platform {
    /// Detects the cloud like [`Self::detect`], using all firmware strings below the directory `sys`.
    #[must_use]
    pub fn of_machine(command_line: &str, sys: &Path) -> Option<Self> {
        let detected = Self::detect(command_line, &Firmware::read(sys));
        if detected.is_some() || command_line.split_whitespace().any(|word| word.starts_with(ARGUMENT)) {
            return detected;
        }
        let names = ["product_name", "chassis_asset_tag"].map(|field| dmi(sys, field));
        names.iter().any(|name| OPENSTACK.contains(&name.as_str())).then_some(Self::OpenStack)
    }

    /// Detects the cloud from the kernel command line, or else from the firmware.
    #[must_use]
    pub fn detect(command_line: &str, firmware: &Firmware) -> Option<Self> {
        let words = command_line.split_whitespace();
        match words.filter_map(|word| word.strip_prefix(ARGUMENT)).next_back() {
            Some("digitalocean") => return Some(Self::DigitalOcean),
            Some("aws" | "ec2") => return Some(Self::Ec2),
            Some("hetzner") => return Some(Self::Hetzner),
            Some("openstack") => return Some(Self::OpenStack),
            // The command line names an unsupported platform. The firmware must not override that choice.
            Some(_) => return None,
            None => {}
        }
        if firmware.vendor == "DigitalOcean" {
            Some(Self::DigitalOcean)
        } else if firmware.vendor == "Amazon EC2" || firmware.bios.ends_with(".amazon") {
            Some(Self::Ec2)
        } else if firmware.vendor == "OpenStack Foundation" {
            Some(Self::OpenStack)
        } else if firmware.vendor == "Hetzner" {
            Some(Self::Hetzner)
        } else {
            None
        }
    }

    /// Returns the platform's name, as used on the kernel command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DigitalOcean => "digitalocean",
            Self::Ec2 => "aws",
            Self::Hetzner => "hetzner",
            Self::OpenStack => "openstack",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_goes_before_the_firmware() {
        let firmware = |vendor: &str, bios: &str| Firmware {
            vendor: vendor.into(),
            bios: bios.into(),
            ..Firmware::default()
        };
        let droplet = firmware("DigitalOcean", "20171212");
        assert_eq!(Platform::detect("quiet", &droplet), Some(Platform::DigitalOcean));
        assert_eq!(Platform::detect("ignition.platform.id=aws", &droplet), Some(Platform::Ec2));
        assert_eq!(Platform::detect("ignition.platform.id=openstack", &droplet), Some(Platform::OpenStack));
        assert_eq!(Platform::detect("ignition.platform.id=metal", &droplet), None);
        assert_eq!(Platform::detect("", &firmware("Amazon EC2", "1.0")), Some(Platform::Ec2));
        assert_eq!(Platform::detect("", &firmware("Xen", "4.11.amazon")), Some(Platform::Ec2));
        assert_eq!(Platform::detect("", &firmware("QEMU", "1.16.0-debian")), None);
    }

    #[test]
    fn openstack_is_recognised_under_any_vendor() {
        for (field, value, expected) in [
            ("product_name", "OpenStack Compute\n", Some(Platform::OpenStack)),
            ("chassis_asset_tag", "OpenTelekomCloud\n", Some(Platform::OpenStack)),
            ("product_name", "KVM\n", None),
        ] {
            let sys = tempfile::tempdir().unwrap();
            let fields = sys.path().join("class/dmi/id");
            fs::create_dir_all(&fields).unwrap();
            fs::write(fields.join("sys_vendor"), "Red Hat\n").unwrap();
            fs::write(fields.join(field), value).unwrap();
            assert_eq!(Platform::of_machine("quiet", sys.path()), expected);
            assert_eq!(Platform::of_machine("ignition.platform.id=qemu", sys.path()), None);
        }
    }
}

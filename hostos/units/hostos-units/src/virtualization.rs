//! Detects the hypervisor or container manager, using the names of `ConditionVirtualization=`.
//!
//! Some hypervisors can present another hypervisor's CPU signature, such as KVM's. They are therefore identified by the
//! vendor name in the firmware tables. For all other hypervisors, the CPU's signature takes precedence, because users
//! can put anything into the firmware tables. An Arm CPU has no signature, and an Arm machine without UEFI has a device
//! tree instead of firmware tables.

use std::ffi::OsString;
use std::fs;
use std::process::ExitCode;

use crate::arguments::{Argument, split};

/// The CPUID signatures of hypervisors.
const SIGNATURES: [(&str, &str); 9] = [
    ("KVMKVMKVM", "kvm"),
    ("Linux KVM Hv", "kvm"),
    ("TCGTCGTCGTCG", "qemu"),
    ("VMwareVMware", "vmware"),
    ("Microsoft Hv", "microsoft"),
    ("XenVMMXenVMM", "xen"),
    ("bhyve bhyve ", "bhyve"),
    ("QNXQVMBSQG", "qnx"),
    ("ACRNACRNACRN", "acrn"),
];

/// The vendor names of hypervisors in the firmware tables.
const VENDORS: [(&str, &str); 15] = [
    ("KVM", "kvm"),
    ("OpenStack", "kvm"),
    ("KubeVirt", "kvm"),
    ("Amazon EC2", "amazon"),
    ("QEMU", "qemu"),
    ("VMware", "vmware"),
    ("VMW", "vmware"),
    ("innotek GmbH", "oracle"),
    ("VirtualBox", "oracle"),
    ("Oracle Corporation", "oracle"),
    ("Xen", "xen"),
    ("Bochs", "bochs"),
    ("Parallels", "parallels"),
    ("BHYVE", "bhyve"),
    ("Google Compute Engine", "google"),
];

/// The hypervisors whose name in the firmware tables takes precedence over the CPU's signature.
const OWN_NAMES: [&str; 5] = ["oracle", "xen", "amazon", "parallels", "google"];

const TABLES: [&str; 4] = ["product_name", "sys_vendor", "board_vendor", "bios_vendor"];

/// Evaluates a value of `ConditionVirtualization=` on this machine.
pub(crate) fn is(parameter: &str) -> bool {
    let (hypervisor, container) = detect();
    holds(parameter, hypervisor, container.as_deref())
}

/// Runs `systemd-detect-virt`; `args[0]` is the program's name.
pub fn detect_virt(args: &[OsString]) -> ExitCode {
    let (mut hypervisor, mut container) = detect();
    let mut is_quiet = false;
    for argument in split(args.get(1..).unwrap_or_default(), &[]).unwrap_or_default() {
        let (Argument::Option(word, _) | Argument::Word(word)) = argument;
        match word.as_str() {
            "-c" | "--container" => hypervisor = None,
            "-v" | "--vm" => container = None,
            "-q" | "--quiet" => is_quiet = true,
            _ => {
                eprintln!(
                    "systemd-detect-virt: unrecognized option '{word}'; there are --container, --vm and --quiet"
                );
                return ExitCode::from(2);
            }
        }
    }
    let name = container.as_deref().or(hypervisor);
    if !is_quiet {
        println!("{}", name.unwrap_or("none"));
    }
    ExitCode::from(u8::from(name.is_none()))
}

/// Detects the hypervisor and the container manager.
fn detect() -> (Option<&'static str>, Option<String>) {
    let tables =
        TABLES.map(|name| fs::read_to_string(format!("/sys/class/dmi/id/{name}")).unwrap_or_default());
    let hypervisor = classify(signature().as_deref(), &tables).or_else(of_device_tree);
    let container = std::env::var("container").ok().filter(|name| !name.is_empty());
    (hypervisor, container)
}

/// Detects QEMU's machine type `virt` in the device tree, with or without KVM.
fn of_device_tree() -> Option<&'static str> {
    fs::read("/sys/firmware/devicetree/base/compatible")
        .ok()?
        .starts_with(b"linux,dummy-virt")
        .then_some("qemu")
}

fn holds(parameter: &str, hypervisor: Option<&str>, container: Option<&str>) -> bool {
    match (unit_file::parse_bool(parameter), parameter) {
        (Some(wanted), _) => wanted == (hypervisor.is_some() || container.is_some()),
        (None, "vm") => hypervisor.is_some() && container.is_none(),
        (None, "container") => container.is_some(),
        // Only the innermost virtualisation counts, so a container takes precedence over a hypervisor.
        (None, name) => container.or(hypervisor) == Some(name),
    }
}

/// Returns the name of the hypervisor, `vm-other` if it is unknown, or `None` on bare metal.
fn classify(signature: Option<&str>, tables: &[String]) -> Option<&'static str> {
    let vendor = tables.iter().find_map(|text| {
        VENDORS.iter().find(|(start, _)| text.trim().starts_with(start)).map(|(_, name)| *name)
    });
    if let Some(own) = vendor.filter(|name| OWN_NAMES.contains(name)) {
        // Amazon's tables differ on bare metal only in the instance type.
        let is_metal = signature.is_none() && tables.iter().any(|text| text.contains(".metal"));
        return (own != "amazon" || !is_metal).then_some(own);
    }
    match signature {
        Some(signature) => {
            let known = SIGNATURES.iter().find(|(known, _)| signature.trim_end_matches('\0') == *known);
            known.map(|(_, name)| *name).or(vendor).or(Some("vm-other"))
        }
        None => vendor,
    }
}

/// Returns the hypervisor's CPUID signature, if any.
#[cfg(target_arch = "x86_64")]
fn signature() -> Option<String> {
    #![allow(
        unsafe_code,
        unused_unsafe,
        reason = "the instruction exists on every processor of this architecture"
    )]
    const HYPERVISOR: u32 = 1 << 31;
    // SAFETY: cpuid changes nothing and is always there on x86-64.
    let (features, leaf) =
        unsafe { (std::arch::x86_64::__cpuid(1), std::arch::x86_64::__cpuid(0x4000_0000)) };
    let bytes = [leaf.ebx, leaf.ecx, leaf.edx].map(u32::to_le_bytes).concat();
    (features.ecx & HYPERVISOR != 0).then(|| String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(not(target_arch = "x86_64"))]
fn signature() -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_platform_has_its_name() {
        let cases: [(Option<&str>, [&str; 2], Option<&str>); 11] = [
            (Some("TCGTCGTCGTCG"), ["Standard PC (Q35 + ICH9, 2009)", "QEMU"], Some("qemu")),
            (Some("KVMKVMKVM\0\0\0"), ["Standard PC (Q35 + ICH9, 2009)", "QEMU"], Some("kvm")),
            (Some("KVMKVMKVM\0\0\0"), ["m5.large", "Amazon EC2"], Some("amazon")),
            (None, ["t4g.small", "Amazon EC2"], Some("amazon")),
            (None, ["m5.metal", "Amazon EC2"], None),
            (Some("Microsoft Hv"), ["Virtual Machine", "Microsoft Corporation"], Some("microsoft")),
            (Some("VMwareVMware"), ["VMware Virtual Platform", "VMware, Inc."], Some("vmware")),
            (Some("KVMKVMKVM\0\0\0"), ["VirtualBox", "innotek GmbH"], Some("oracle")),
            (Some("KVMKVMKVM\0\0\0"), ["Droplet", "DigitalOcean"], Some("kvm")),
            (Some("SomethingNew"), ["", ""], Some("vm-other")),
            (None, ["PowerEdge R640", "Dell Inc."], None),
        ];
        for (signature, tables, expected) in cases {
            let tables = tables.map(|text| format!("{text}\n"));
            assert_eq!(classify(signature, &tables), expected, "{signature:?} {tables:?}");
        }
    }

    #[test]
    fn a_condition_names_a_kind_or_a_product() {
        for (parameter, expected) in
            [("yes", true), ("no", false), ("vm", true), ("container", false), ("qemu", true), ("kvm", false)]
        {
            assert_eq!(holds(parameter, Some("qemu"), None), expected, "{parameter}");
        }
        assert!(holds("no", None, None));
        assert!(holds("container", Some("kvm"), Some("docker")));
        assert!(holds("docker", Some("kvm"), Some("docker")));
        assert!(!holds("vm", Some("kvm"), Some("docker")));
    }
}

//! Checks the preconditions for stopping the old system, and chooses the image flavor for a server.

use hostos_api::Arch;
use hostos_api::manifest::{Flavor, Manifest};
use install_api::takeover::Drivers;

use crate::disk::Disk;
use crate::network::Network;
use crate::{Facts, Obstacle};

/// The hint that lists the alternatives where kexec is forbidden.
pub const WITHOUT_KEXEC: &str = "boot the provider's rescue system, and write the file of `rmachine image disk` to the \
     disk there; or leave out `--hostos`, which installs our daemons on the present system";

const MORE_MEMORY: &str = "restart the server or stop some of its services, or use a server with more memory";

const MIB: u64 = 1 << 20;
/// The memory that the installer's kernel and programs need.
const INSTALLER_MEMORY: u64 = 128 * MIB;

/// Returns the server's architecture, and fails if it is unsupported or differs from `requested`.
pub fn architecture(facts: &Facts, requested: Option<Arch>) -> Result<Arch, Obstacle> {
    let system = facts.text("system");
    let Some(found) = system.strip_prefix("Linux ").and_then(|name| name.parse::<Arch>().ok()) else {
        return Err(Obstacle::new(
            format!("the server is {system}"),
            "use one with Linux for x86_64 or aarch64",
        ));
    };
    match requested {
        Some(requested) if requested != found => {
            Err(Obstacle::new(format!("the server is {found}, not {requested}"), "leave out `--arch`"))
        }
        _ => Ok(found),
    }
}

/// Fails if kexec is certain to fail. A locked-down kernel passes this check, because only an attempt can show whether
/// it trusts our kernel's signature.
pub fn kexec(facts: &Facts) -> Result<(), Obstacle> {
    if facts.has("container") {
        let hint = "use a virtual machine or a real computer, or leave out `--hostos`";
        return Err(Obstacle::new("the server is a container, which cannot have a kernel of its own", hint));
    }
    match facts.text("kexec-disabled") {
        "0" => Ok(()),
        "" => Err(Obstacle::new("the server's kernel has no kexec", WITHOUT_KEXEC)),
        _ => Err(Obstacle::new(
            "kexec is forbidden on the server by kernel.kexec_load_disabled",
            WITHOUT_KEXEC,
        )),
    }
}

/// Explains why the server's kernel did not load ours. `reason` is the last line that our kexec program printed. The
/// hint depends on the error's number, which Linux defines alike for both architectures.
#[must_use]
pub fn failed_load(reason: &str) -> Obstacle {
    let number =
        reason.rsplit_once("(os error ").and_then(|(_, rest)| rest.trim_end_matches(')').parse().ok());
    let is_killed = reason.contains("Killed");
    let (cause, hint) = match number {
        // EPERM, EACCES, and the errors of a signature's check: ENODATA, ENOPKG, EBADMSG, ENOKEY to EKEYREJECTED.
        Some(1 | 13 | 61 | 65 | 74 | 126..=129) => (
            "; Secure Boot or a security policy allows only kernels that the running one trusts",
            WITHOUT_KEXEC,
        ),
        // ENOMEM, and EADDRNOTAVAIL if no free range is large enough.
        Some(12 | 99) => ("; it lacks memory", MORE_MEMORY),
        None if is_killed => ("; it lacks memory", MORE_MEMORY),
        // ENOSPC and EDQUOT, while the initramfs is copied.
        Some(28 | 122) => ("", "free some space on the server's disk, and run the command again"),
        // ENOSYS.
        Some(38) => ("; its kernel lacks kexec_file_load", WITHOUT_KEXEC),
        _ => (
            "",
            "`dmesg` on the server may show why; otherwise write the file of `rmachine image disk` to the disk \
             from the provider's rescue system",
        ),
    };
    Obstacle::new(format!("the server cannot load our kernel by kexec: {reason}{cause}"), hint)
}

/// Returns the smallest image flavor that may suit the server. If that is `vm` and the `vm` image lacks a needed
/// driver, the caller tries `metal` next.
#[must_use]
pub fn smallest_flavor(facts: &Facts) -> Flavor {
    if facts.has("virtual") && !has_secure_boot(facts) { Flavor::Vm } else { Flavor::Metal }
}

/// Returns the kernel drivers that the server's disk and network need, but that are missing from a release's `drivers`.
#[must_use]
pub fn missing_drivers(drivers: &Drivers, disk: &Disk, network: &Network) -> Vec<String> {
    let mut missing = disk.missing_drivers(drivers);
    for (card, modules) in &network.cards {
        let lacking = modules.iter().filter(|module| !drivers.devices.contains(*module));
        missing.extend(lacking.map(|module| format!("{module} for {card}")));
    }
    missing
}

/// Fails unless the server can load this release, and boot it later.
pub fn release(facts: &Facts, manifest: &Manifest) -> Result<(), Obstacle> {
    if manifest.flavor == Flavor::Vm && has_secure_boot(facts) {
        return Err(Obstacle::new(
            "the server has Secure Boot, which refuses a `vm` image",
            "name a `metal` image",
        ));
    }
    let initramfs = manifest.files.get(&manifest.initramfs).map_or(0, |file| file.size);
    memory(facts, initramfs + manifest.files.values().map(|file| file.size).sum::<u64>())
}

/// Returns a directory in which the old system can store a release of this size and run our program.
pub fn directory(facts: &Facts, release_bytes: u64) -> Result<String, Obstacle> {
    // The directory must hold the release's files, a second copy of them in the initramfs, and the unpacked program.
    let needed = (3 * release_bytes).div_ceil(MIB);
    let usable = facts.rows("directory").find(|[_, free_kib, options]| {
        free_kib.parse::<u64>().is_ok_and(|kib| kib / 1024 >= needed)
            && !options.split(',').any(|option| ["ro", "noexec"].contains(&option))
    });
    usable.map(|[path, ..]| path.to_owned()).ok_or_else(|| {
        Obstacle::new(
            format!("none of /opt, /var/lib and /root has {needed} MiB free, and allows new programs"),
            "make room in one of them, or mount it without `ro` and `noexec`",
        )
    })
}

/// Checks that the server has enough memory. Each kernel briefly holds two copies of the initramfs: the old kernel
/// while loading it, and ours while unpacking it.
pub(crate) fn memory(facts: &Facts, initramfs: u64) -> Result<(), Obstacle> {
    let needs = [
        ("MemTotal:", "memory", 2 * initramfs + INSTALLER_MEMORY, "use a larger server"),
        ("MemAvailable:", "free memory", 2 * initramfs + 32 * MIB, "stop some of its services first"),
    ];
    for (key, what, bytes, hint) in needs {
        let found = facts.text(key).parse::<u64>().unwrap_or(0) / 1024;
        let needed = bytes.div_ceil(MIB);
        if found < needed {
            return Err(Obstacle::new(
                format!("the server has {found} MiB of {what}, and needs {needed}"),
                hint,
            ));
        }
    }
    Ok(())
}

fn has_secure_boot(facts: &Facts) -> bool {
    facts.text("secure-boot") == "1"
}

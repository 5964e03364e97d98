//! Mounts the filesystems that every program expects, and the cgroup tree with all controllers enabled.

use std::fs;
use std::io;
use std::path::Path;

use hostos_hardware::boot_entry::VARIABLES;
use hostos_stage1::mounts::{MountError, mount_virtual};
use nix::mount::MsFlags;

const CGROUP: &str = "/sys/fs/cgroup";

/// The cgroup of PID 1. It is a leaf, because a cgroup with processes cannot delegate controllers.
const INIT_CGROUP: &str = "/sys/fs/cgroup/init.scope";

/// Mounts the filesystems that stage 1 did not mount.
pub(crate) fn mount_all() -> Result<(), MountError> {
    let restricted = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    let inert = restricted | MsFlags::MS_NOEXEC;
    mount_virtual("tmpfs", "/run", restricted, "mode=0755,size=25%")?;
    mount_virtual("tmpfs", "/tmp", restricted, "mode=1777,size=50%")?;
    mount_virtual(
        "devpts",
        "/dev/pts",
        MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC,
        "mode=0620,gid=5,ptmxmode=0666",
    )?;
    mount_virtual("tmpfs", "/dev/shm", restricted, "mode=1777,size=50%")?;
    mount_virtual("mqueue", "/dev/mqueue", inert, "")?;
    mount_virtual("cgroup2", CGROUP, inert, "nsdelegate,memory_recursiveprot")?;
    make_links();
    if let Err(error) = crate::os_release::correct() {
        tracing::warn!(%error, "os-release keeps the version of the build");
    }
    Ok(())
}

/// Mounts the firmware's variables after a UEFI boot. The kernel requests the module itself.
pub(crate) fn mount_firmware_variables() {
    let inert = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    if Path::new(VARIABLES).exists()
        && let Err(error) = mount_virtual("efivarfs", VARIABLES, inert, "")
    {
        tracing::warn!(%error, "the firmware's variables are not available");
    }
}

/// Creates the links below /dev that shells and daemons expect and devtmpfs does not provide.
fn make_links() {
    let links = [
        ("fd", "/proc/self/fd"),
        ("stdin", "fd/0"),
        ("stdout", "fd/1"),
        ("stderr", "fd/2"),
        ("ptmx", "pts/ptmx"),
    ];
    for (name, target) in links {
        let path = Path::new("/dev").join(name);
        if name == "ptmx" {
            let _ = fs::remove_file(&path);
        }
        let _ = std::os::unix::fs::symlink(target, path);
    }
}

/// Moves PID 1 into a leaf cgroup, and delegates every controller.
pub(crate) fn set_up_cgroups() -> io::Result<()> {
    fs::create_dir_all(INIT_CGROUP)?;
    fs::write(Path::new(INIT_CGROUP).join("cgroup.procs"), "1")?;
    let available = fs::read_to_string(Path::new(CGROUP).join("cgroup.controllers"))?;
    for controller in available.split_whitespace() {
        // Enable each controller separately and ignore errors, so that one failure does not affect the other
        // controllers.
        let _ = fs::write(Path::new(CGROUP).join("cgroup.subtree_control"), format!("+{controller}"));
    }
    Ok(())
}

/// Sets the kernel parameters that containers and an unattended machine need.
pub(crate) fn set_kernel_parameters() {
    let settings = [
        ("net/ipv4/ip_forward", "1"),
        ("kernel/panic", "-1"),
        ("fs/inotify/max_user_instances", "1024"),
        ("fs/inotify/max_user_watches", "524288"),
        ("vm/overcommit_memory", "1"),
        // Elasticsearch requires 262144 and recommends this, which is also the default of current distributions.
        ("vm/max_map_count", "1048576"),
        ("kernel/dmesg_restrict", "1"),
        ("kernel/kptr_restrict", "1"),
        ("fs/protected_hardlinks", "1"),
        ("fs/protected_symlinks", "1"),
    ];
    for (name, value) in settings {
        if let Err(error) = fs::write(Path::new("/proc/sys").join(name), value) {
            tracing::warn!(name, %error, "kernel parameter not set");
        }
    }
    lower_memory_reserve();
    release_isa_reserve();
    crate::settings::apply_early();
}

/// Lowers the kernel's reserve of free memory to the size that it would have without huge pages. For huge pages, the
/// kernel reserves a tenth of a small machine's memory.
fn lower_memory_reserve() {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse().ok());
    let Some(reserve) = total.map(memory_reserve) else { return };
    if let Err(error) = fs::write("/proc/sys/vm/min_free_kbytes", reserve.to_string()) {
        tracing::warn!(%error, "the reserve of free memory stays as it is");
    }
}

/// Releases the kernel's memory reserve for ISA devices, which can address only the first 16 MiB. The reserve is 1/256
/// of all memory. It is released only on the cloud kernel, which has no drivers for these devices.
fn release_isa_reserve() {
    if crate::system::kernel_release().contains("-cloud-")
        && let Err(error) = fs::write("/proc/sys/vm/lowmem_reserve_ratio", "0")
    {
        tracing::warn!(%error, "the reserve for ISA devices stays");
    }
}

/// Computes the reserve from the total memory, both in KiB, as the kernel's `init_per_zone_wmark_min` does.
fn memory_reserve(total: u64) -> u64 {
    (total * 16).isqrt().clamp(128, 262_144)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gibibyte_keeps_four_mebibytes() {
        assert_eq!(memory_reserve(1 << 20), 4096);
        assert_eq!(memory_reserve(0), 128);
    }
}

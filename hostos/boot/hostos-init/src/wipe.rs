//! Performs the wipes that `hostos reset` and `hostos erase` request. They run early in the boot or at shutdown, when
//! the state disk is not mounted.
#![allow(unsafe_code, reason = "the program is locked in memory before its own disk is erased")]

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use boot_disk::device::Device;
use boot_disk::{BootDisk, DiskError, Wipe};
use hostos_hardware::boot_entry;
use hostos_stage1::console;
use nix::sys::reboot::RebootMode;
use update_core::paths;

use crate::{own_disk, power, system};

/// Performs a pending wipe before the state is mounted. Does not return if the disk is erased.
pub(crate) fn at_boot(mut disk: BootDisk<Device>) -> Result<BootDisk<Device>, DiskError> {
    match disk.requested_wipe()? {
        Some(Wipe::Reset) => {
            console::say("rmachine: resetting this machine");
            disk.reset()?;
        }
        Some(Wipe::Erase) => {
            power::arm_wake_on_lan();
            erase_and_power_off(disk);
        }
        _ => {}
    }
    Ok(disk)
}

/// Shuts the machine down after its state is unmounted. Erases the disk first if that was requested.
///
/// The disk's device is left open. Closing the device would make [`crate::disk_links`] read the disk during the
/// kernel's shutdown.
pub(crate) fn at_shutdown(mode: RebootMode) -> ! {
    let Ok(disk) = own_disk::open(paths::BOOT_DISK) else { system::end(mode) };
    if !matches!(disk.requested_wipe(), Ok(Some(Wipe::Erase))) {
        system::end(mode);
    }
    // A filesystem that is still mounted in some namespace could write to the erased disk.
    if File::options().read(true).custom_flags(libc::O_EXCL).open(paths::BOOT_DISK).is_err() {
        console::say("rmachine: the boot disk is still in use; restarting to erase it");
        system::end(RebootMode::RB_AUTOBOOT);
    }
    erase_and_power_off(disk);
}

fn erase_and_power_off(mut disk: BootDisk<Device>) -> ! {
    console::say("rmachine: erasing the boot disk");
    match erase(&mut disk) {
        Ok(()) => console::say("rmachine: the boot disk is erased"),
        Err(error) => {
            console::say(&format!("rmachine: failed: the boot disk is not completely erased: {error}"));
            console::leave_time_to_read();
        }
    }
    system::end(RebootMode::RB_POWER_OFF)
}

fn erase(disk: &mut BootDisk<Device>) -> Result<(), DiskError> {
    let mut shown = 0;
    disk.erase_data(|percent| {
        if percent >= shown + 5 {
            console::say(&format!("rmachine: erased {percent}%"));
            shown = percent;
        }
    })?;
    let variables = Path::new(boot_entry::VARIABLES);
    if variables.exists()
        && let Err(error) = boot_entry::remove(variables, &disk.efi_partition()?)
    {
        console::say(&format!("rmachine: warning: the UEFI boot entry stays: {error}"));
    }
    // Lock this program in memory, because it is paged in from a slot that is about to be erased.
    //
    // SAFETY: the call takes no pointer.
    if unsafe { libc::mlockall(libc::MCL_CURRENT) } < 0 {
        return Err(io::Error::last_os_error().into());
    }
    disk.erase_system()
}

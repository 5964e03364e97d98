//! Extra boot steps for a machine that booted from its own disk. PID 1 finds and grows the disk, and reports the result
//! of the boot to the updater.

use std::fs;
use std::path::{Path, PathBuf};

use boot_disk::device::{Device, state_partition};
use boot_disk::{BootDisk, DiskError};
use hostos_api::Report;
use hostos_config::KernelArguments;
use hostos_provision::Source;
use hostos_stage1::own_disk::{OwnDiskError, find, wait_for};
use update_core::{Boot, Outcome, kernel_argument, paths};

use crate::system::COMMAND_LINE;
use crate::{keep, wipe};

/// Returns the boot loader's parameters, or `None` if the machine did not boot from its own disk.
pub(crate) fn boot() -> Option<Boot> {
    Boot::parse(&COMMAND_LINE)
}

/// Whether this boot performs an unattended installation to a disk.
pub(crate) fn is_installing() -> bool {
    kernel_argument(&COMMAND_LINE, "rmachine.install").is_some()
}

/// Returns the updater's unit if the machine booted from its own disk, and the installer's unit if this boot is an
/// unattended installation. A machine that needs neither unit spends no time on loading them.
pub(crate) fn units() -> impl Iterator<Item = &'static str> {
    let update = boot().is_some().then_some("hostos-update.service");
    update.into_iter().chain(is_installing().then_some("hostos-install.service"))
}

/// Grows the boot disk, and returns its state partition.
pub(crate) fn prepare(boot: &Boot) -> Result<PathBuf, OwnDiskError> {
    let (path, disk) = wait_for(|| find(boot))?;
    adopt(&path, disk).map_err(|error| OwnDiskError::Unusable(path.clone(), error))?;
    wait_for(|| Some(state_partition(&path)).filter(|partition| partition.exists()))
}

fn adopt(path: &Path, disk: BootDisk<Device>) -> Result<(), DiskError> {
    let mut disk = wipe::at_boot(disk)?;
    if disk.adopt()? {
        disk.into_medium().reread_partitions()?;
    }
    let link = Path::new(paths::BOOT_DISK);
    link.parent().map(fs::create_dir_all).transpose()?;
    Ok(std::os::unix::fs::symlink(path, link)?)
}

pub(crate) fn open(path: impl AsRef<Path>) -> Result<BootDisk<Device>, DiskError> {
    BootDisk::open(Device::open(path.as_ref())?)
}

/// Whether `device` is a partition of an installed disk.
pub(crate) fn is_on_a_boot_disk(device: &Path) -> bool {
    block_devices::disk_of(device).is_some_and(|(disk, _)| open(disk).is_ok())
}

/// The config that the boot disk was installed with.
pub(crate) fn config() -> Result<Option<Source>, DiskError> {
    let bytes = if boot().is_some() { open(paths::BOOT_DISK)?.config()? } else { None };
    Ok(bytes.map(|bytes| Source { bytes, name: "config.ign on the boot disk".into() }))
}

/// The config that `hostos reset` was given.
pub(crate) fn reset_config() -> Result<Option<Source>, DiskError> {
    let bytes = if boot().is_some() { open(paths::BOOT_DISK)?.reset_config()? } else { None };
    Ok(bytes.map(|bytes| Source { bytes, name: "reset.ign on the boot disk".into() }))
}

/// Overwrites the disk's config once it has been applied. A stick keeps its config, because `hostos install` gives that
/// config to each computer that the stick installs.
pub(crate) fn forget_config() -> Result<(), DiskError> {
    if boot().is_none() || !Path::new(hostos_provision::RESULT_FILE).exists() {
        return Ok(());
    }
    if is_installing() || hostos_hardware::disks::is_removable(&fs::read_link(paths::BOOT_DISK)?) {
        return Ok(());
    }
    open(paths::BOOT_DISK)?.forget_config()
}

/// Makes the boot loader pass these kernel arguments, starting with the next boot. They also apply to later releases.
pub(crate) fn set_kernel_arguments(arguments: &KernelArguments) -> Result<(), DiskError> {
    let split = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    open(paths::BOOT_DISK)?.change_state(|state| {
        if let Some(changed) = arguments.change(&state.append.join(" ")) {
            state.append = split(&changed);
        }
        // The installation may have removed arguments too.
        state
            .remove
            .retain(|old| !arguments.should_not_exist.contains(old) && !arguments.should_exist.contains(old));
        state.remove.extend(split(&arguments.should_not_exist.join(" ")));
    })
}

/// Records the result of the boot for the updater's health check.
pub(crate) fn record(report: &Report) {
    if boot().is_some()
        && let Err(error) = keep::replace(Path::new(paths::BOOT_REPORT), &report.to_line())
    {
        tracing::warn!(%error, "the result of the boot is not recorded");
    }
}

/// Whether the running release is an update that has not been confirmed yet.
pub(crate) fn is_on_trial() -> bool {
    boot().filter(|boot| boot.on_trial).is_some_and(|boot| {
        let state = open(paths::BOOT_DISK).and_then(|disk| disk.state());
        state.ok().is_none_or(|state| state.outcome(&boot) == Outcome::OnTrial)
    })
}

/// Marks the update on trial as failed. The old release boots next, and can read `reason`.
pub(crate) fn fail_trial(reason: &str) {
    // Both steps need a disk that this boot may not have found. In that case, the boot loader's count of attempts ends
    // the trial.
    if let Err(error) = keep::replace(&Path::new(paths::STATE_DIRECTORY).join(paths::TRIAL_FAILURE), reason) {
        tracing::warn!(%error, reason, "could not record why the update failed");
    }
    let ended =
        open(paths::BOOT_DISK).and_then(|mut disk| disk.change_state(update_core::BootState::give_up_trial));
    if let Err(error) = ended {
        tracing::warn!(%error, "could not end the update's trial on the boot disk");
    }
}

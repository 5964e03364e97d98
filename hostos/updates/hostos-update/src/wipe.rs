//! `hostos reset` and `hostos erase`. They record the request on the boot disk, and PID 1 fulfils it.
//!
//! Neither command reads the updater's record, so both work on a machine whose state is full or damaged.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use boot_disk::device::Device;
use boot_disk::{BootDisk, DiskError};
use clap::Args;
use update_core::paths;

use crate::host::Host;
use crate::{config, updater};

#[derive(Args)]
pub(crate) struct Reset {
    /// Ignition, Butane or cloud-config file; - is standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) ignition: PathBuf,
    /// Confirm that the machine's data will be erased
    #[arg(long)]
    pub(crate) yes: bool,
    /// Accept a config that has no ssh key or password
    #[arg(long)]
    pub(crate) without_login: bool,
}

pub(crate) fn reset(host: &Host, args: &Reset) -> Result<String> {
    ensure!(
        args.yes,
        "a reset removes this machine's containers, volumes and settings; add --yes to confirm"
    );
    let config = config::read(&args.ignition, Some(host))?;
    ensure!(
        args.without_login
            || config_file::may_allow_login(&config_file::parse(&config, &args.ignition, None)?),
        "the config has no ssh key or password, so the reset would lock you out; add a key, or pass --without-login"
    );
    request(host, |disk| disk.request_reset(&config))?;
    host.shut_down_soon("reboot")?;
    Ok("the machine restarts as a fresh installation".to_owned())
}

pub(crate) fn erase(host: &Host, is_confirmed: bool) -> Result<String> {
    ensure!(
        is_confirmed,
        "this erases the whole boot disk, with the system and all data; add --yes to confirm"
    );
    request(host, BootDisk::request_erasure)?;
    host.shut_down_soon("poweroff")?;
    Ok("the machine erases its boot disk and then turns off; its console shows the progress".to_owned())
}

pub(crate) fn request(
    host: &Host,
    record: impl FnOnce(&mut BootDisk<Device>) -> Result<(), DiskError>,
) -> Result<()> {
    let boot =
        host.boot().ok().context("this machine did not boot from its own disk, so nothing was changed")?;
    let _lock = updater::lock(host)?;
    let write = || {
        let mut disk = BootDisk::open(Device::open(&host.path(paths::BOOT_DISK))?)?;
        // Boot the running slot next, because the release in the other slot may not support wipe requests.
        disk.change_state(|state| {
            state.good = boot.slot;
            state.trial = None;
        })?;
        record(&mut disk)
    };
    write().context("cannot record the request on the boot disk")
}

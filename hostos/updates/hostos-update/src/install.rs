//! `hostos install`: makes a disk of this machine its boot disk.

mod release;
mod report;
mod state;

use std::fs::{self, File};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use boot_disk::device::Device;
use boot_disk::{BootDisk, Content, EfiPartition, InstallOptions, Installation, Release};
use clap::Args;
use hostos_hardware::{boot_drivers, boot_entry, disks};
use hostos_stage1::drivers::Drivers;
use install_api::takeover::{DRIVERS_FILE, DRIVERS_IN_ROOT};
use update_core::{BootState, Slot, kernel_argument, paths};

use crate::host::Host;
use crate::{config, source, updater};

const APPEAR_TIMEOUT: Duration = Duration::from_secs(5);

/// The kernel argument that requests a reinstallation. Each distinct value triggers only one reinstallation.
const AGAIN: &str = "rmachine.install.again";

/// The prefixes of kernel arguments that apply only to the current boot, and are not copied to the installed disk.
const TRANSIENT: [&str; 11] = [
    "BOOT_IMAGE=",
    "BOOTIF=",
    "initrd=",
    "ignition.config.",
    "rmachine.chosen",
    "rmachine.directories",
    "rmachine.disk=",
    "rmachine.install",
    "rmachine.rescue",
    "rmachine.slot=",
    "rmachine.trial=",
];

#[derive(Args, Default)]
pub(crate) struct Install {
    /// Whole disk to install on, such as /dev/sda
    #[arg(required_unless_present = "unattended")]
    pub(crate) device: Option<String>,
    /// URL or directory of the release to install.
    /// Defaults to the release on the medium, disk or `rmachine pxe serve` server that this machine booted
    /// from
    #[arg(long)]
    pub(crate) release: Option<String>,
    /// Set up a new machine from this Ignition, Butane or cloud-config file.
    /// Use - for standard input. Defaults to the config on a USB stick. Without any config, the
    /// installation keeps this machine's configuration and identity
    #[arg(long, value_name = "FILE")]
    pub(crate) ignition: Option<PathBuf>,
    /// Add a kernel argument
    #[arg(long, value_name = "ARGUMENT")]
    pub(crate) append_karg: Vec<String>,
    /// Leave out a kernel argument, such as console=ttyS0
    #[arg(long, value_name = "ARGUMENT")]
    pub(crate) delete_karg: Vec<String>,
    /// Overwrite a disk that holds data
    #[arg(long)]
    pub(crate) wipe: bool,
    /// Do not change the UEFI boot order or check the disk's drivers; use when the disk
    /// is for another computer
    #[arg(long)]
    pub(crate) no_boot_entry: bool,
    /// Restart afterwards
    #[arg(long)]
    pub(crate) reboot: bool,
    /// Take the options from the kernel command line
    #[arg(long, hide = true, exclusive = true)]
    pub(crate) unattended: bool,
}

pub(crate) fn run(host: &Host, args: Install) -> Result<String> {
    let line = host.read("/proc/cmdline");
    if !args.unattended {
        return install(host, &args, &line);
    }
    let device = kernel_argument(&line, "rmachine.install").map(str::to_owned);
    let wipe = matches!(kernel_argument(&line, "rmachine.install.wipe"), Some("1" | "true" | "yes"));
    let result = install(host, &Install { device, wipe, reboot: true, ..args }, &line);
    result.inspect_err(|error| host.announce(&format!("not installed: {error:#}")))
}

pub(crate) fn install(host: &Host, args: &Install, line: &str) -> Result<String> {
    let name = args.device.as_deref().context("no disk is named")?;
    let _lock = updater::lock(host)?;
    let path = find_disk(name)?;
    ensure!(
        !disks::is_installer_medium(&path, line),
        "{name} holds the installer; `hostos hardware` lists the other disks"
    );
    let device = Device::open(&path).with_context(|| format!("cannot open {name}"))?;
    let request = kernel_argument(line, AGAIN).filter(|id| !id.is_empty());
    // A damaged disk is a reason to install again.
    let fulfilled = BootDisk::open(Device::open(&path)?).and_then(|disk| disk.request()).ok().flatten();
    match boot_disk::inspect(&device).with_context(|| format!("cannot use {name}"))? {
        Content::Installed if args.unattended && request.is_some() && request != fulfilled.as_deref() => {
            check_unused(&path)?;
        }
        // Without this case, a machine that always boots from the network would reinstall at every boot.
        Content::Installed if args.unattended => {
            let message = format!(
                "{name} is installed already; put it first in the firmware's boot order, or erase it and install \
                 again with {AGAIN}=ID and a new ID"
            );
            host.announce(&message);
            report::installed(host, line);
            return Ok(message);
        }
        Content::Installed | Content::Data if !args.wipe => {
            let option = if args.unattended { "rmachine.install.wipe=1" } else { "--wipe" };
            bail!("{name} holds data and is unchanged; {option} erases it");
        }
        _ => check_unused(&path)?,
    }
    let is_block_device = fs::metadata(&path)?.file_type().is_block_device();
    let config = fresh_config(host, args, line)?;
    let keeps_state = config.is_none();
    ensure!(
        is_block_device || !keeps_state,
        "{name} is a file, which cannot take this machine's state; add --ignition"
    );

    let release = release::fetch(host, args.release.as_deref(), line)?;
    let is_for_this_computer = disks::is_physical(&path) && !args.no_boot_entry;
    if is_for_this_computer {
        check_drivers(host, &path, &release)?;
    }
    let BootState { append, remove, .. } = kernel_arguments(args, line, &release.manifest().cmdline)?;
    let options = InstallOptions { kernel_arguments: append, config, format_state: keeps_state };
    let write = || {
        let installation =
            Installation::begin_request(device, &release, &options, request.or(fulfilled.as_deref()))?;
        source::remove_download(host);
        if keeps_state {
            state::copy(host, installation.medium(), &path)?;
        }
        let mut disk = installation.finish()?;
        if !remove.is_empty() {
            disk.change_state(|state| state.remove = remove)?;
        }
        if is_for_this_computer {
            // Give the disk its id now, so that the first boot cannot confuse it with a USB stick that was never booted
            // and so has no id either.
            disk.adopt()?;
            add_boot_entry(host, &disk.efi_partition()?);
        }
        anyhow::Ok(())
    };
    write().with_context(|| format!("cannot install on {name}"))?;
    let message = format!("{} is installed on {name}", release.id());
    if is_block_device {
        report::installed(host, line);
    }
    if args.reboot {
        host.announce(&message);
        if install_api::is_installer(line) && !args.unattended {
            host.shut_down_soon("reboot")?;
        } else {
            host.restart("installed to disk")?;
        }
    }
    Ok(message)
}

fn find_disk(name: &str) -> Result<PathBuf> {
    let found = wait_for_device(name)
        .with_context(|| format!("there is no disk {name}; `hostos hardware` lists the disks"))?;
    let path = found.canonicalize()?;
    if let Some((disk, _)) = block_devices::disk_of(&path) {
        bail!("{name} is a partition; name the whole disk, {}", disk.display());
    }
    Ok(path)
}

fn wait_for_device(name: &str) -> Option<PathBuf> {
    let mut drivers = Drivers::default();
    let start = Instant::now();
    loop {
        let found = block_devices::find(name);
        let may_appear = block_devices::is_device_name(name) && start.elapsed() < APPEAR_TIMEOUT;
        if found.is_some() || !may_appear {
            return found;
        }
        drivers.load_missing();
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Checks that a disk is not in use. The kernel refuses exclusive access to a disk with a mounted filesystem, swap or a
/// RAID member.
fn check_unused(path: &Path) -> Result<()> {
    let exclusive = File::options().read(true).custom_flags(nix::libc::O_EXCL).open(path);
    exclusive.map(drop).with_context(|| format!("{} is in use; unmount it first", path.display()))
}

/// Checks that `release` will find the disk at `path` when it boots from it.
fn check_drivers(host: &Host, path: &Path, release: &Release) -> Result<()> {
    // A release that is copied from the boot disk has no directory, and is the one that runs.
    let list =
        if release.dir().is_dir() { release.dir().join(DRIVERS_FILE) } else { host.path(DRIVERS_IN_ROOT) };
    let Some(drivers) = boot_drivers::read(&list) else { return Ok(()) };
    let missing = boot_drivers::missing(path, &drivers);
    ensure!(
        missing.is_empty(),
        "{} is unchanged, because {} lacks {} to boot from it; choose another disk, or attach it to another controller",
        path.display(),
        release.id(),
        missing.join(" and ")
    );
    Ok(())
}

/// Returns the config for the new disk's first boot, or `None` if the disk should inherit this machine's state instead.
/// `line` is the kernel command line.
fn fresh_config(host: &Host, args: &Install, line: &str) -> Result<Option<Vec<u8>>> {
    if let Some(path) = &args.ignition {
        // The installer generated its key during this boot, so no other computer has it.
        return config::read(path, install_api::is_installer(line).then_some(host)).map(Some);
    }
    let Ok(own_disk) = fs::read_link(host.path(paths::BOOT_DISK)) else { return Ok(None) };
    // A stick installs many computers, which must not share its keys and id.
    let is_stick = kernel_argument(line, "rmachine.install").is_some() || disks::is_removable(&own_disk);
    if !is_stick {
        return Ok(None);
    }
    let config = BootDisk::open(Device::open(&own_disk)?)?.config()?;
    config.context("the medium that this machine booted from holds no config; add --ignition").map(Some)
}

/// Adds a UEFI boot entry. A failure is only a warning, because most firmware finds the disk anyway.
fn add_boot_entry(host: &Host, partition: &EfiPartition) {
    let variables = host.path(boot_entry::VARIABLES);
    if variables.exists()
        && let Err(error) = boot_entry::replace(&variables, partition)
    {
        eprintln!(
            "warning: cannot write the UEFI boot entry: {error}; if the disk does not boot, add it in the firmware's setup"
        );
    }
}

/// Returns how the new disk's kernel arguments differ from the release's own (`of_release`). `line` is the kernel
/// command line of this boot.
fn kernel_arguments(args: &Install, line: &str, of_release: &str) -> Result<BootState> {
    let mut state = BootState { append: lasting_arguments(line, of_release), ..BootState::new(Slot::A) };
    let by_medium =
        line.split_whitespace().filter_map(|word| word.strip_prefix(install_api::DELETED_ARGUMENT));
    state.remove = by_medium.map(str::to_owned).collect();
    for unwanted in &args.delete_karg {
        if state.remove.contains(unwanted) {
            continue;
        }
        if of_release.split_whitespace().any(|own| own == unwanted) {
            state.remove.push(unwanted.clone());
        } else {
            ensure!(
                state.append.contains(unwanted),
                "there is no kernel argument `{unwanted}` to delete; the release has `{of_release}`"
            );
        }
    }
    // An installer that was booted with the added arguments has them already.
    state.append.retain(|own| !args.append_karg.contains(own) && !args.delete_karg.contains(own));
    state.append.extend_from_slice(&args.append_karg);
    state.to_sector().context("the kernel arguments cannot be stored")?;
    Ok(state)
}

/// Returns the kernel arguments that the owner added, such as a console. These are the arguments in `line`, except for
/// the release's own (`of_release`) and those that apply only to the current boot.
fn lasting_arguments(line: &str, of_release: &str) -> Vec<String> {
    let lasts = |argument: &&str| {
        !of_release.split_whitespace().any(|own| own == *argument)
            && !TRANSIENT.iter().any(|prefix| argument.starts_with(prefix))
    };
    line.split_whitespace().filter(lasts).map(str::to_owned).collect()
}

//! Gives the boot disk the running release's boot loader, once that release has passed its trial.
//!
//! Nothing is recorded. The daemon compares the loaders whenever it starts, and so finishes what a power cut
//! interrupted.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;

use anyhow::{Result, bail};
use boot_disk::device::boot_partition;
use update_core::{kernel_argument, paths};

use crate::host::Host;
use crate::updater::Updater;

/// Replaces the loader if it differs. A failure must not hold back updates, so it is returned as a note for the status.
pub(crate) fn renew(updater: &mut Updater<'_>) -> Option<String> {
    let host = updater.host;
    if kernel_argument(&host.read("/proc/cmdline"), "rmachine.update_loader") == Some("0") {
        return None;
    }
    match claim_partition(host).and_then(|_claim| updater.renew_loader()) {
        Ok(false) => None,
        Ok(true) => {
            let line = format!("the disk has the boot loader of {} now", updater.running.id());
            println!("{line}");
            host.announce(&line);
            None
        }
        Err(error) => Some(format!("cannot update the boot loader: {error:#}; see the guide to boot disks")),
    }
}

/// Keeps the loader's partition from being mounted while the result lives. A mounted filesystem would write its stale
/// tables over ours.
fn claim_partition(host: &Host) -> Result<Option<File>> {
    let partition = boot_partition(&fs::canonicalize(host.path(paths::BOOT_DISK))?);
    match File::options().read(true).custom_flags(nix::libc::O_EXCL).open(&partition) {
        Ok(file) => Ok(Some(file)),
        // What has no device cannot be mounted.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            bail!("{} is mounted", partition.display())
        }
        Err(error) => bail!("cannot open {}: {error}", partition.display()),
    }
}

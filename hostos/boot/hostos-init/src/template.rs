//! Removes the machine's identity from its disk after the units have stopped, if `hostos template` requested that.
//!
//! Until the units have stopped, the request is only in memory, so a power cut or a snapshot of the disk before then
//! leaves the machine as it was. If the power fails after that point, the next boot finishes the removal.

use std::path::Path;
use std::{fs, io};

use boot_disk::BootDisk;
use boot_disk::device::Device;
use hostos_stage1::console;
use update_core::paths;

use crate::report::Reporter;
use crate::{identity, keep, own_disk};

/// The file that holds the request from `hostos template` while the machine's identity is being removed.
const UNFINISHED: &str = "/var/lib/hostos/template-unfinished";
/// The file that records the firmware's UUID at the last boot.
const COMPUTER: &str = "/var/lib/hostos/computer";
/// The file that masks the image's presets. Without it, a machine copied from the template would apply those presets
/// along with its config, and they would disable the template's units.
const PRESET: &str = "/etc/systemd/system-preset/90-rmachine.preset";

pub(crate) fn at_shutdown() {
    let Ok(request) = fs::read_to_string(paths::TEMPLATE_REQUEST) else { return };
    match keep::replace(Path::new(UNFINISHED), &request).and_then(|()| fulfil(&request)) {
        Ok(disk) => {
            // Keep the disk open. Closing it would make `disk_links` read the disk while the kernel is shutting the
            // device down.
            std::mem::forget(disk);
            console::say("rmachine: this disk is a template now");
        }
        Err(error) => console::say(&format!("rmachine: failed: this disk is not a template: {error}")),
    }
}

/// Finishes an interrupted template request. Must run before the search for a config.
pub(crate) fn at_boot(reporter: &Reporter) {
    if own_disk::boot().is_none() {
        return;
    }
    if let Ok(request) = fs::read_to_string(UNFINISHED)
        && let Err(error) = fulfil(&request)
    {
        reporter.warn(format!("this machine keeps a part of its template's identity: {error}"));
    }
    notice_move(reporter);
}

/// Removes the machine's identity. Continues after an error, and always deletes the pending request. A leftover request
/// would make a later boot remove the new identity that the machine has by then.
fn fulfil(request: &str) -> io::Result<BootDisk<Device>> {
    let mut result =
        keep::replace(Path::new(PRESET), "# Units stay enabled or disabled as they were in the template.\n");
    for path in request.lines().chain([COMPUTER]) {
        result = result.and(remove(path));
    }
    let disk = own_disk::open(paths::BOOT_DISK).and_then(|mut disk| disk.forget_identity().map(|()| disk));
    nix::unistd::sync();
    result = result.and(remove(UNFINISHED));
    nix::unistd::sync();
    result.and(disk.map_err(io::Error::other))
}

fn remove(path: &str) -> io::Result<()> {
    let removed = if Path::new(path).is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(|error| io::Error::other(format!("cannot remove {path}: {error}"))),
    }
}

/// Warns once if the disk last ran on another computer. The disk may be a copy that was made without `hostos template`.
/// In that case, the machine keeps the original's identity and ignores its own config.
fn notice_move(reporter: &Reporter) {
    let Ok(now) = fs::read_to_string(identity::PRODUCT) else { return };
    let before = fs::read_to_string(COMPUTER).ok();
    if before.as_ref() == Some(&now) {
        return;
    }
    // A machine that rmachine manages needs no warning, because rmachine gives each copy that it creates a new
    // identity.
    let is_managed = Path::new("/etc/docker/server-key.pem").exists();
    if before.is_some() && !is_managed {
        reporter.warn(
            "this disk last ran on another computer, and keeps its identity; \
             if it is a copy that needs its own, run `sudo hostos template`",
        );
    }
    if let Err(error) = keep::replace_secret(Path::new(COMPUTER), now.as_bytes()) {
        tracing::warn!(%error, "could not record the firmware's UUID");
    }
}

//! Finds the release to install. Unless the user names a release, it comes from the medium, disk or PXE server that the
//! machine booted from.

use std::fs;

use anyhow::{Context as _, Result};
use boot_disk::{Release, installer};
use hostos_api::Arch;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use update_core::{Boot, kernel_argument, paths};

use crate::host::Host;
use crate::source::Offer;

const MEDIUM: &str = "/run/hostos/medium";

/// Finds the release and fetches all its files. `line` is the kernel command line.
pub(super) fn fetch(host: &Host, named: Option<&str>, line: &str) -> Result<Release> {
    let address = if let Some(named) = named.or_else(|| kernel_argument(line, "rmachine.install.release")) {
        named.to_owned()
    } else if let Some(label) = installer::booted_label(line) {
        mount_medium(host, label)?
    } else if let Some(boot) = Boot::parse(line) {
        let release = Release::on_disk(&host.path(paths::BOOT_DISK), boot.slot)
            .context("cannot read the boot disk's release")?;
        // The disk's own loader may be old, or in the middle of its replacement.
        return Ok(release.with_loader_in(&host.path(boot_disk::loader::DIRECTORY)));
    } else {
        of_pxe_server(line).context("no release to install; name its URL or directory with --release")?
    };
    let offer = Offer::open(host, &address, None)?;
    offer.fetch(host, &offer.release.manifest().files.keys().map(String::as_str).collect::<Vec<_>>())?;
    Ok(offer.release)
}

/// Returns the release's URL if this machine booted from `rmachine pxe serve`. The URL is derived from the Ignition
/// config's URL in `line`, the kernel command line.
fn of_pxe_server(line: &str) -> Option<String> {
    let (server, _) = kernel_argument(line, "ignition.config.url")?.split_once("/ignition?")?;
    let suffix = if Arch::NATIVE.is_amd64() { String::new() } else { format!("-{}", Arch::NATIVE) };
    Some(format!("{server}/assets/release{suffix}"))
}

/// Mounts the installation medium, and returns the release's directory.
fn mount_medium(host: &Host, label: &str) -> Result<String> {
    let device = super::wait_for_device(&format!("LABEL={label}")).with_context(|| {
        format!(
            "the installation medium {label} is not there; attach it again, or name a release with --release"
        )
    })?;
    let target = host.path(MEDIUM);
    fs::create_dir_all(&target)?;
    // An earlier attempt may have left a medium mounted, which may have been unplugged since. Otherwise this call fails
    // harmlessly.
    let _ = umount2(&target, MntFlags::MNT_DETACH);
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    mount(Some(&device), &target, Some("iso9660"), flags, None::<&str>)
        .with_context(|| format!("cannot mount the installation medium {}", device.display()))?;
    Ok(target.join(installer::RELEASE_DIRECTORY).display().to_string())
}

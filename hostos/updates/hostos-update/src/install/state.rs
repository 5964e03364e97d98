//! Copies the running machine's state to the disk that is being installed.
//!
//! A machine that booted by PXE cannot fetch its config again, and it has generated its own keys. Copying `/var`, which
//! includes the changes to `/etc`, preserves the machine's identity.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::Path;

use anyhow::{Context as _, Result};
use boot_disk::device::{Device, state_partition};
use nix::mount::{MsFlags, mount, umount};
use nix::sys::stat::{Mode, SFlag, mknod};

use crate::host::Host;

/// The paths below `/var` that are not copied. Some are recreated at boot. The others are in use, so a copy of them
/// would be inconsistent.
const LEFT_OUT: [&str; 7] = [
    ".etc/work",
    "lib/docker",
    "lib/kv",
    "lib/hostos/root.squashfs",
    "lib/hostos/update",
    "log/journal",
    "lost+found",
];

pub(super) fn copy(host: &Host, device: &Device, disk: &Path) -> Result<()> {
    device.expose_state_partition().context("the kernel does not accept the state partition")?;
    let target = host.path("/run/hostos/install");
    fs::create_dir_all(&target)?;
    mount(Some(&state_partition(disk)), &target, Some("ext4"), MsFlags::MS_NODEV, Some("noinit_itable"))
        .context("cannot mount the state partition")?;
    let copied = copy_directory(&host.path("/var"), &target, Path::new(""))
        .and_then(|()| Ok(nix::unistd::syncfs(fs::File::open(&target)?)?));
    copied.and(umount(&target).context("cannot unmount the state partition"))
}

fn copy_directory(from: &Path, to: &Path, relative: &Path) -> Result<()> {
    let filesystem = fs::metadata(from)?.dev();
    for entry in fs::read_dir(from.join(relative))? {
        let relative = relative.join(entry?.file_name());
        let source = from.join(&relative);
        // A service may have removed it meanwhile.
        let Ok(metadata) = source.symlink_metadata() else { continue };
        if LEFT_OUT.iter().any(|left_out| relative == Path::new(left_out)) {
            continue;
        }
        copy_node(&source, &to.join(&relative), &metadata)
            .with_context(|| format!("cannot copy {}", source.display()))?;
        if metadata.is_dir() && metadata.dev() == filesystem {
            copy_directory(from, to, &relative)?;
        }
    }
    Ok(())
}

fn copy_node(source: &Path, target: &Path, metadata: &fs::Metadata) -> Result<()> {
    match SFlag::from_bits_truncate(metadata.mode()) & SFlag::S_IFMT {
        SFlag::S_IFDIR => fs::create_dir(target)?,
        SFlag::S_IFREG => drop(fs::copy(source, target)?),
        SFlag::S_IFLNK => symlink(fs::read_link(source)?, target)?,
        // This includes whiteouts: the character devices that mark removed files in the overlay of /etc.
        kind => mknod(target, kind, Mode::empty(), metadata.rdev())?,
    }
    lchown(target, Some(metadata.uid()), Some(metadata.gid()))?;
    if !metadata.is_symlink() {
        fs::set_permissions(target, metadata.permissions())?;
    }
    Ok(())
}

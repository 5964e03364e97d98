//! Takes the boot loader of a release out of Debian's packages. `boot-disk` puts it on disks.
//!
//! GRUB counts boots in its environment block, so one script serves BIOS, UEFI and Secure Boot, and we need no
//! loader of our own.

use std::fs;
use std::io;
use std::path::Path;

use hostos_api::manifest::{BIOS_LOADER_FILE, EFI_LOADER_FILE, SHIM_FILE};

use crate::package::{candidate, unpacked};
use crate::{ARCH, BuildError, Progress, bios_core};

/// The loader's files with their names in the release.
pub(crate) fn take(cache: &Path, progress: Progress<'_>) -> Result<Vec<(String, Vec<u8>)>, BuildError> {
    let find = |package: &str, path: &str| {
        let dir = candidate(package, cache).and_then(|package| unpacked(&package, cache, progress));
        dir.map(|dir| dir.join(path)).map_err(|error| BuildError::Kernel(error.into()))
    };
    let modules = find("grub-pc-bin", "usr/lib/grub/i386-pc")?;
    let program = find("grub-common", "usr/bin/grub-mkimage")?;
    let core = bios_core::build(&program, &modules)
        .map_err(|source| BuildError::Read { path: modules.clone(), source })?;
    let (suffix, platform) = (ARCH.efi_suffix(), ARCH.grub_platform());
    let shim = find("shim-signed", &format!("usr/lib/shim/shim{suffix}.efi.signed"))?;
    let grub = format!("usr/lib/grub/{platform}-signed/grub{suffix}.efi.signed");
    let files = [
        (BIOS_LOADER_FILE, [read(&modules.join("boot.img"))?, core].concat()),
        (SHIM_FILE, read(&shim)?),
        (EFI_LOADER_FILE, read(&find(&format!("grub-efi-{ARCH}-signed"), &grub)?)?),
    ];
    progress("compressing the boot loader");
    let compress = |(name, bytes): (&str, Vec<u8>)| Ok((name.to_owned(), zstd::bulk::compress(&bytes, 19)?));
    files.into_iter().map(compress).collect::<io::Result<_>>().map_err(BuildError::Compress)
}

fn read(path: &Path) -> Result<Vec<u8>, BuildError> {
    fs::read(path).map_err(|source| BuildError::Read { path: path.to_owned(), source })
}

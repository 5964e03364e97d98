//! Takes the boot loader of a release out of Debian's packages. `boot-disk` puts it on disks.
//!
//! GRUB counts boots in its environment block, so one script serves BIOS, UEFI and Secure Boot, and we need no
//! loader of our own.

use std::fs;
use std::io;
use std::path::Path;

use hostos_api::Arch;
use hostos_api::manifest::{BIOS_LOADER_FILE, EFI_LOADER_FILE, SHIM_FILE};

use crate::package::{Lists, PackageError, candidate, of_suite, unpacked};
use crate::{BuildError, Progress, Series, bios_core};

/// The loader's files with their names in the release. Only amd64 has one for BIOS.
pub(crate) fn take(
    arch: Arch,
    level: i32,
    cache: &Path,
    progress: Progress<'_>,
) -> Result<Vec<(String, Vec<u8>)>, BuildError> {
    let failed = |error: PackageError| BuildError::Kernel(error.into());
    // The host's own apt knows only the host's architecture.
    let packages_of = |wanted: Arch| match arch {
        Arch::NATIVE => Ok(cache.to_owned()),
        _ => of_suite(Series::default().suite, wanted.name(), Lists::MayBeOld, cache).map_err(failed),
    };
    let find = |cache: &Path, package: &str, path: &str| {
        let dir = candidate(package, cache).and_then(|package| unpacked(&package, cache, progress));
        dir.map(|dir| dir.join(path)).map_err(failed)
    };
    let packages = packages_of(arch)?;
    let (suffix, platform) = (arch.efi_suffix(), arch.grub_platform());
    let shim = find(&packages, "shim-signed", &format!("usr/lib/shim/shim{suffix}.efi.signed"))?;
    let grub = format!("usr/lib/grub/{platform}-signed/grub{suffix}.efi.signed");
    let grub = find(&packages, &format!("grub-efi-{arch}-signed"), &grub)?;
    let mut files = vec![(SHIM_FILE, read(&shim)?), (EFI_LOADER_FILE, read(&grub)?)];
    if arch == Arch::Amd64 {
        let modules = find(&packages, "grub-pc-bin", "usr/lib/grub/i386-pc")?;
        let program = find(&packages_of(Arch::NATIVE)?, "grub-common", "usr/bin/grub-mkimage")?;
        let core = bios_core::build(&program, &modules)
            .map_err(|source| BuildError::Read { path: modules.clone(), source })?;
        files.push((BIOS_LOADER_FILE, [read(&modules.join("boot.img"))?, core].concat()));
    }
    progress("compressing the boot loader");
    let compress =
        |(name, bytes): (&str, Vec<u8>)| Ok((name.to_owned(), zstd::bulk::compress(&bytes, level)?));
    files.into_iter().map(compress).collect::<io::Result<_>>().map_err(BuildError::Compress)
}

fn read(path: &Path) -> Result<Vec<u8>, BuildError> {
    fs::read(path).map_err(|source| BuildError::Read { path: path.to_owned(), source })
}

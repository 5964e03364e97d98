//! Takes the boot loader of a release out of Debian's packages. `boot-disk` puts it on disks.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

use hostos_api::manifest::{BIOS_LOADER_FILE, EFI_LOADER_FILE, SHIM_FILE};

use crate::package::{candidate, unpacked};
use crate::{BuildError, Progress};

/// What the script of `boot-disk` needs. The signed GRUB for UEFI has its own built in.
const BIOS_MODULES: &str =
    "biosdisk part_gpt fat normal linux16 loadenv test echo minicmd serial terminal sleep regexp";

/// The directory of that script: where the signed GRUB expects it, on the disk that was booted.
const BIOS_PREFIX: &str = "(,gpt2)/EFI/debian";

/// The loader's files with their names in the release.
pub(crate) fn take(cache: &Path, progress: Progress<'_>) -> Result<Vec<(String, Vec<u8>)>, BuildError> {
    let find = |package: &str, path: &str| {
        let dir = candidate(package).and_then(|package| unpacked(&package, cache, progress));
        dir.map(|dir| dir.join(path)).map_err(|error| BuildError::Kernel(error.into()))
    };
    let modules = find("grub-pc-bin", "usr/lib/grub/i386-pc")?;
    let program = find("grub-common", "usr/bin/grub-mkimage")?;
    let core =
        bios_core(&program, &modules).map_err(|source| BuildError::Read { path: modules.clone(), source })?;
    let files = [
        (BIOS_LOADER_FILE, [read(&modules.join("boot.img"))?, core].concat()),
        (SHIM_FILE, read(&find("shim-signed", "usr/lib/shim/shimx64.efi.signed")?)?),
        (
            EFI_LOADER_FILE,
            read(&find("grub-efi-amd64-signed", "usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed")?)?,
        ),
    ];
    progress("compressing the boot loader");
    let compress = |(name, bytes): (&str, Vec<u8>)| Ok((name.to_owned(), zstd::bulk::compress(&bytes, 19)?));
    files.into_iter().map(compress).collect::<io::Result<_>>().map_err(BuildError::Compress)
}

fn bios_core(program: &Path, modules: &Path) -> io::Result<Vec<u8>> {
    // It syncs its output, which fails for a pipe.
    let core = tempfile::NamedTempFile::new()?;
    let output = Command::new(program)
        .arg("--output")
        .arg(core.path())
        .args(["--format=i386-pc", "--prefix", BIOS_PREFIX, "--directory"])
        .arg(modules)
        .args(BIOS_MODULES.split(' '))
        .output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    fs::read(core.path())
}

fn read(path: &Path) -> Result<Vec<u8>, BuildError> {
    fs::read(path).map_err(|source| BuildError::Read { path: path.to_owned(), source })
}

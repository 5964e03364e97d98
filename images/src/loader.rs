//! Extracts a release's boot loader from Debian's packages. The `boot-disk` crate installs it on disks.
//!
//! We need no loader of our own, because GRUB can count boot attempts in its environment block. The same GRUB script
//! works with BIOS, UEFI and Secure Boot.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

use boot_disk::installer::CD_LOADER_FILE;
use boot_disk::loader::{DIRECTORY, FILES, INTERIM_LOADER_FILE};
use hostos_api::Arch;
use hostos_api::manifest::{BIOS_LOADER_FILE, EFI_LOADER_FILE, SHIM_FILE};

use crate::notices::debian::Control;
use crate::notices::{Notices, Part};
use crate::package::{Lists, PackageError, Unpacked, debian13_program, of_suite};
use crate::{BuildError, Progress, bios_core};

/// The Debian release that supplies the boot loader, whatever the kernel's series. Secure Boot's revocations have
/// overtaken the GRUB of Debian 12.
pub(crate) const SUITE: &str = "trixie";

/// The packages of the libraries that `grub-mkimage` links, besides the C library.
const LIBRARIES: [&str; 6] =
    ["libcap2", "libdevmapper1.02.1", "liblzma5", "libpcre2-8-0", "libselinux1", "libudev1"];

/// GRUB for Secure Boot over PXE, which `machine-pxe` serves to amd64 machines.
pub(crate) const NETWORK_LOADER_FILE: &str = "grub-net-efi.zst";

/// The unpacked packages that the boot loader is taken from.
pub(crate) struct Packages {
    shim: Unpacked,
    efi: Unpacked,
    /// The package with the copyright file of shim's code, which the signed package lacks.
    shim_copyright: Unpacked,
    /// The package with the copyright file of GRUB's code.
    grub_copyright: Unpacked,
    /// GRUB's modules for BIOS and the program that links them. Only amd64 has a BIOS.
    bios: Option<(Unpacked, Command)>,
}

/// Downloads and unpacks the packages that [`take`] needs.
pub(crate) fn fetch(arch: Arch, cache: &Path, progress: Progress<'_>) -> Result<Packages, PackageError> {
    let packages = of_suite(SUITE, arch.name(), Lists::MayBeOld, cache)?;
    let newest = |name: &str| Unpacked::newest(name, &packages, progress);
    let mut bios = None;
    if arch == Arch::Amd64 {
        let (mkimage, _) =
            debian13_program("grub-common", "usr/bin/grub-mkimage", &LIBRARIES, cache, progress)?;
        bios = Some((newest("grub-pc-bin")?, mkimage));
    }
    Ok(Packages {
        shim: newest("shim-signed")?,
        efi: newest(&format!("grub-efi-{arch}-signed"))?,
        shim_copyright: newest("shim-unsigned")?,
        grub_copyright: newest("grub-common")?,
        bios,
    })
}

pub(crate) fn notices(packages: &Packages) -> io::Result<Notices> {
    let control = |package: &Unpacked| Control::of_debian(&package.fields, SUITE);
    let texts = |package: &Unpacked| control(package).texts(&package.dir);
    let mut notices = Notices::default();
    let shim = control(&packages.shim).component(Part::BootLoader, "shim", Some("BSD-2-Clause"));
    notices.add(shim.covering(&with_copies(&[SHIM_FILE])), texts(&packages.shim_copyright)?)?;
    let grubs = match &packages.bios {
        Some((bios, _)) => vec![
            ("grub", &packages.efi, vec![EFI_LOADER_FILE, NETWORK_LOADER_FILE]),
            ("grub-pc", bios, vec![BIOS_LOADER_FILE, INTERIM_LOADER_FILE, CD_LOADER_FILE]),
        ],
        None => vec![("grub", &packages.efi, vec![EFI_LOADER_FILE])],
    };
    for (name, package, files) in grubs {
        let mut grub = control(package).component(Part::BootLoader, name, Some("GPL-3.0-or-later"));
        grub.sources = control(package).sources("grub2");
        notices.add(grub.covering(&with_copies(&files)), texts(&packages.grub_copyright)?)?;
    }
    Ok(notices)
}

/// Returns the path in the root of the copy of a release's file, if machines need that file to replace their loader.
pub(crate) fn copy_in_root(name: &str) -> Option<String> {
    FILES.contains(&name).then(|| format!("{}/{name}", DIRECTORY.trim_start_matches('/')))
}

fn with_copies(names: &[&str]) -> Vec<String> {
    let copies = names.iter().filter_map(|name| copy_in_root(name));
    names.iter().map(ToString::to_string).chain(copies).collect()
}

/// The loader's files with their names in the release.
pub(crate) fn take(
    packages: Packages,
    arch: Arch,
    level: i32,
    progress: Progress<'_>,
) -> Result<Vec<(String, Vec<u8>)>, BuildError> {
    let suffix = arch.efi_suffix();
    let platform = arch.grub_platform();
    let shim = packages.shim.dir.join(format!("usr/lib/shim/shim{suffix}.efi.signed"));
    let grub = packages.efi.dir.join(format!("usr/lib/grub/{platform}-signed/grub{suffix}.efi.signed"));
    let mut files = vec![(SHIM_FILE, read(&shim)?), (EFI_LOADER_FILE, read(&grub)?)];
    if let Some((bios, mkimage)) = packages.bios {
        files.push((NETWORK_LOADER_FILE, read(&grub.with_file_name("grubnetx64.efi.signed"))?));
        let modules = bios.dir.join("usr/lib/grub/i386-pc");
        let unreadable = |source| BuildError::Read { path: modules.clone(), source };
        let core = bios_core::build(&mkimage, &modules).map_err(unreadable)?;
        files.push((CD_LOADER_FILE, bios_core::build_for_cd(&mkimage, &modules).map_err(unreadable)?));
        let interim = bios_core::build_interim(&mkimage, &modules).map_err(unreadable)?;
        for (name, core) in [(BIOS_LOADER_FILE, core), (INTERIM_LOADER_FILE, interim)] {
            files.push((name, [read(&modules.join("boot.img"))?, core].concat()));
        }
    }
    progress("compressing the boot loader");
    let compress =
        |(name, bytes): (&str, Vec<u8>)| Ok((name.to_owned(), zstd::bulk::compress(&bytes, level)?));
    files.into_iter().map(compress).collect::<io::Result<_>>().map_err(BuildError::Compress)
}

fn read(path: &Path) -> Result<Vec<u8>, BuildError> {
    fs::read(path).map_err(|source| BuildError::Read { path: path.to_owned(), source })
}

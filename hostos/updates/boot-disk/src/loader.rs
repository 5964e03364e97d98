//! Replaces the boot loader of an installed disk. The power may fail at any write; the tests are in `power_cuts.rs`.
//!
//! For UEFI, shim and GRUB are written to free clusters, and one directory sector switches both. A new shim must never
//! meet the old GRUB, which it may revoke. For BIOS, see [`bios`].
//!
//! The loader's script and environment block stay as they are, so the other slot boots as before. A loader has no trial
//! as a slot has. It therefore replaces only a loader that Secure Boot cannot prefer to it.

pub(crate) mod bios;

use std::io;

use hostos_api::manifest::{BIOS_LOADER_FILE, EFI_LOADER_FILE, SHIM_FILE};

use crate::disk::BOOT_VOLUME;
use crate::install::{arch_of, efi_names};
use crate::{BootDisk, DiskError, EfiProgram, Medium, Release};

/// The name of a file in an amd64 release. It is like [`BIOS_LOADER_FILE`], but its core contains all modules, and so
/// works at any position on the disk.
pub const INTERIM_LOADER_FILE: &str = "grub-bios-interim.zst";

/// The files of a release that make up a disk's boot loader. Only amd64 has those for BIOS.
pub const FILES: [&str; 4] = [SHIM_FILE, EFI_LOADER_FILE, BIOS_LOADER_FILE, INTERIM_LOADER_FILE];

/// The directory of the root filesystem that has copies of [`FILES`]. The loader travels there, because the updaters of
/// releases up to 0.5.0 fetch nothing but a slot's files.
pub const DIRECTORY: &str = "/usr/lib/rmachine/loader";

const EFI_DIRECTORY: [&str; 2] = ["efi", "boot"];

impl<M: Medium> BootDisk<M> {
    /// Installs the boot loader of `release`, and returns whether the disk changed. A loader of a higher SBAT
    /// generation stays. Fails without a write if the disk has a loader of another kind, or with other signatures.
    pub fn renew_loader(&mut self, release: &Release) -> Result<bool, DiskError> {
        let arch = arch_of(release)?;
        let names = efi_names(arch);
        let mut programs = Vec::new();
        for name in &names {
            let path = [&EFI_DIRECTORY[..], &[name.as_str()]].concat();
            // A disk without shim has only the first name, and GRUB is stored under it.
            let Some(file) = BOOT_VOLUME.find_below(&self.medium, &path)? else { continue };
            let installed = EfiProgram::parse(&self.medium.read_at(file.size as usize, file.start)?);
            let is_shim = installed.as_ref().is_some_and(|program| program.name() == "shim");
            let source = if is_shim { SHIM_FILE } else { EFI_LOADER_FILE };
            let bytes = release.loader(source)?;
            let offered = EfiProgram::parse(&bytes)
                .ok_or_else(|| DiskError::Manifest(format!("{source} is not a boot loader")))?;
            match may_replace(installed.as_ref(), &offered) {
                Ok(true) => programs.push((name.as_str(), bytes)),
                Ok(false) => return Ok(false),
                Err(reason) => return Err(io::Error::other(format!("{} {reason}", path.join("/"))).into()),
            }
        }
        let has_new_core = arch.is_amd64() && bios::replace(&mut self.medium, release)?;
        let programs: Vec<_> = programs.iter().map(|(name, bytes)| (*name, bytes.as_slice())).collect();
        Ok(BOOT_VOLUME.replace(&mut self.medium, &EFI_DIRECTORY, &programs)? || has_new_core)
    }
}

/// Decides whether `offered` takes the place of `installed`. An error is a reason that the machine's owner must know.
fn may_replace(installed: Option<&EfiProgram>, offered: &EfiProgram) -> Result<bool, &'static str> {
    match installed {
        Some(installed) if installed.name() == offered.name() => {
            if offered.is_older_than(installed) {
                Ok(false)
            } else if offered.has_issuers_of(installed) {
                Ok(true)
            } else {
                Err("has a signature that the new one lacks, and Secure Boot may depend on it")
            }
        }
        _ => Err("is damaged, or is neither shim nor GRUB"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{efi_program, signed};

    #[test]
    fn a_program_replaces_only_one_that_secure_boot_cannot_prefer() {
        let program = |sbat, issuers| EfiProgram::parse(&signed(efi_program(sbat), issuers));
        let offered = program("grub,7\ngrub.debian,5\ngrub.peimage,2\n", &["2011", "2023"]).unwrap();
        for (sbat, issuers, expected) in [
            ("grub,5\ngrub.debian,5\ngrub.debian12,1\n", &["2011"][..], Some(true)),
            ("grub,7\n", &["2023", "2011"], Some(true)),
            ("grub,8\n", &["2030"], Some(false)),
            ("grub,6\ngrub.debian,6\n", &["2011"], Some(false)),
            ("grub,5\n", &["2011", "the owner"], None),
            ("systemd-boot,1\n", &["2011"], None),
            ("", &[], None),
        ] {
            assert_eq!(may_replace(program(sbat, issuers).as_ref(), &offered).ok(), expected, "{sbat}");
        }
    }
}

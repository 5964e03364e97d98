//! Keeps a boot loader that Secure Boot may refuse out of a release. [`EfiProgram`] explains revocation levels.

use std::collections::BTreeMap;
use std::io;

use boot_disk::EfiProgram;
use hostos_api::manifest::{EFI_LOADER_FILE, SHIM_FILE};

use crate::loader::NETWORK_LOADER_FILE;

/// The highest generation that any level in shim's `SbatLevel_Variable.txt` requires of a component that we ship, as of
/// the level of September 2026. Compare it with that file before each release.
const LEVEL: [(&str, u32); 4] = [("shim", 4), ("grub", 7), ("grub.debian", 4), ("grub.peimage", 2)];

/// Fails if one of the UEFI programs among a release's `files` is below [`LEVEL`].
pub(crate) fn check(files: &BTreeMap<String, Vec<u8>>) -> io::Result<()> {
    for name in [SHIM_FILE, EFI_LOADER_FILE, NETWORK_LOADER_FILE] {
        let Some(file) = files.get(name) else { continue };
        let program = EfiProgram::parse(&zstd::decode_all(file.as_slice())?).ok_or_else(|| {
            io::Error::other(format!("{name} has no SBAT section, so Secure Boot refuses it"))
        })?;
        if let Some((component, own, minimum)) = program.revoked_by(&LEVEL) {
            return Err(io::Error::other(format!(
                "{name} has generation {own} of `{component}`, and Secure Boot may require {minimum}; \
                 build the release with a newer boot loader, as docs/contributing/security-fixes.md explains"
            )));
        }
    }
    Ok(())
}

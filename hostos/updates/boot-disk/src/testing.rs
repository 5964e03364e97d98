//! A well-formed release that cannot boot, for the tests of this crate and its users.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use hostos_api::Arch;
use hostos_api::manifest::{
    BIOS_LOADER_FILE, DISK_INITRAMFS_FILE, EFI_LOADER_FILE, FORMAT, Flavor, MANIFEST_FILE, Manifest,
    ReleaseFile, SHIM_FILE,
};
use sha2::{Digest, Sha256};

use crate::medium::put;
use crate::{DiskError, Release};

/// Writes an unsigned release of a few hundred kilobytes to `dir`. Its content depends on `version`.
pub fn release(dir: &Path, version: &str) -> Result<Release, DiskError> {
    release_for(Arch::Amd64, dir, version)
}

/// Writes a test release for `arch`. For amd64, the manifest omits the architecture, as the earliest releases do.
pub fn release_for(arch: Arch, dir: &Path, version: &str) -> Result<Release, DiskError> {
    let content = |name: &str, count| format!("{name} {version}\n").repeat(count).into_bytes();
    let mut contents =
        vec![("vmlinuz", content("kernel", 3000)), ("initrd.zst", content("initramfs", 20_000))];
    let bios = arch.is_amd64().then_some(BIOS_LOADER_FILE);
    for name in [DISK_INITRAMFS_FILE, SHIM_FILE, EFI_LOADER_FILE].into_iter().chain(bios) {
        contents.push((name, zstd::bulk::compress(&content(name, 300), 1)?));
    }
    fs::create_dir_all(dir)?;
    let mut files = BTreeMap::new();
    for (name, bytes) in contents {
        files.insert(
            name.to_owned(),
            ReleaseFile { sha256: hex::encode(Sha256::digest(&bytes)), size: bytes.len() as u64 },
        );
        fs::write(dir.join(name), bytes)?;
    }
    let mut manifest = Manifest {
        format: FORMAT,
        version: version.to_owned(),
        flavor: Flavor::Vm,
        kernel_version: "0".into(),
        cmdline: format!("console={} quiet", arch.console()),
        kernel: "vmlinuz".into(),
        initramfs: "initrd.zst".into(),
        files,
        features: Vec::new(),
    };
    if !arch.is_amd64() {
        manifest.set_arch(arch);
    }
    fs::write(dir.join(MANIFEST_FILE), serde_json::to_vec(&manifest).map_err(std::io::Error::from)?)?;
    Release::open(dir)
}

/// Builds a UEFI program without code, whose SBAT section has these lines after the version of the format.
#[must_use]
pub fn efi_program(components: &str) -> Vec<u8> {
    let sbat = format!("sbat,1\n{components}\0");
    let mut file = vec![0; 512];
    put(&mut file, 0, b"MZ");
    file[0x3c] = 64; // where the header is
    put(&mut file, 64, b"PE\0\0");
    file[70] = 1; // sections
    file[84] = 240; // the size of the optional header, which the table of sections follows
    put(&mut file, 328, b".sbat");
    put(&mut file, 344, &[sbat.len() as u32, 512].map(u32::to_le_bytes).concat());
    [file, sbat.into_bytes()].concat()
}

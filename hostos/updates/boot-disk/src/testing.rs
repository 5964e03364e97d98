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

use crate::loader::INTERIM_LOADER_FILE;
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
    // The boot loader's generation is the major version.
    let major = version.split('.').next().unwrap_or_default();
    let program = |name| [efi_program(&format!("{name},{major}\n")), content(name, 500)].concat();
    let mut packed = vec![
        (DISK_INITRAMFS_FILE, content(DISK_INITRAMFS_FILE, 300)),
        (SHIM_FILE, program("shim")),
        (EFI_LOADER_FILE, program("grub")),
    ];
    if arch.is_amd64() {
        packed.extend([BIOS_LOADER_FILE, INTERIM_LOADER_FILE].map(|name| (name, content(name, 300))));
    }
    for (name, bytes) in packed {
        contents.push((name, zstd::bulk::compress(&bytes, 1)?));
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

/// Appends to the result of [`efi_program`] the outline of a signature for each of these issuers.
#[cfg(test)]
pub(crate) fn signed(mut file: Vec<u8>, issuers: &[&str]) -> Vec<u8> {
    let der = |parts: &[&[u8]]| {
        let content = parts.concat();
        [&[0x30, 0x82][..], &(content.len() as u16).to_be_bytes(), &content].concat()
    };
    let number = [2, 1, 1];
    let mut table = Vec::new();
    for issuer in issuers {
        let signer = der(&[&number, &der(&[&der(&[issuer.as_bytes()]), &number])]);
        let signed_data = der(&[&number, &der(&[&[0; 300]]), &der(&[&signer])]);
        let signature = der(&[&number, &der(&[&signed_data])]);
        table.resize(table.len().next_multiple_of(8), 0);
        table.extend([signature.len() as u32 + 8, 0x0002_0200].map(u32::to_le_bytes).concat());
        table.extend(signature);
    }
    let directory = [file.len() as u32, table.len() as u32].map(u32::to_le_bytes).concat();
    put(&mut file, 232, &directory);
    [file, table].concat()
}

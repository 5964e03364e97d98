//! The manifest of a release. `images` writes it beside the kernel and initramfs, and `rmachine` and the machine verify
//! it before they trust those files.
//!
//! The architecture is recorded among the features, as `arch=NAME`, and defaults to amd64. It is not a separate field,
//! because release 0.2.0 rewrites the manifest when it publishes an image under another version, and would drop that
//! field.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Arch;

/// File name of the manifest inside a release directory.
pub const MANIFEST_FILE: &str = "manifest.json";

/// File name of the manifest's ed25519 signature, in base64.
pub const SIGNATURE_FILE: &str = "manifest.json.sig";

/// The only layout of a release that this version reads and writes.
pub const FORMAT: u32 = 1;

/// The entry of [`Manifest::features`] for releases whose machines accept a new identity from
/// [`crate::FW_CFG_IDENTITY`].
pub const NEW_IDENTITY: &str = "new-identity";

/// The prefix of the entry of [`Manifest::features`] that names the architecture.
const ARCH_PREFIX: &str = "arch=";

/// File name of the initramfs that the boot loader loads. It contains disk drivers instead of the root filesystem.
pub const DISK_INITRAMFS_FILE: &str = "initrd-disk.zst";

/// The offset at which the root filesystem begins in [`Manifest::initramfs`], in releases that have a
/// [`DISK_INITRAMFS_FILE`]. The offset is aligned to a page. The release's own stage 1 relies on it, and so do the
/// QEMU driver and the code that rebuilds a release.
pub const ROOT_OFFSET: u64 = 4096;

/// GRUB for BIOS, compressed with zstd: its boot sector, then its core image.
pub const BIOS_LOADER_FILE: &str = "grub-bios.zst";

/// Debian's signed shim, which UEFI firmware starts; compressed with zstd.
pub const SHIM_FILE: &str = "shim-efi.zst";

/// Debian's signed GRUB, which the shim starts; compressed with zstd.
pub const EFI_LOADER_FILE: &str = "grub-efi.zst";

/// The kind of computer that a release is built for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Flavor {
    /// Virtual machines: a small kernel with the drivers of hypervisors and clouds.
    Vm,
    /// Real hardware: a kernel with drivers for it.
    Metal,
}

impl Flavor {
    /// Returns the flavor's name in manifests and paths.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Vm => "vm",
            Self::Metal => "metal",
        }
    }
}

/// One file of a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseFile {
    /// The file's SHA-256 digest, in lower-case hex.
    pub sha256: String,
    /// The file's size in bytes.
    pub size: u64,
}

/// A description of the contents of a release directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The release's layout version. Readers refuse any value but [`FORMAT`].
    pub format: u32,
    /// The semantic version of the userland.
    pub version: String,
    /// The kind of computer that the release boots.
    pub flavor: Flavor,
    /// `uname -r` of the kernel.
    pub kernel_version: String,
    /// Kernel command line that every boot of this release needs.
    pub cmdline: String,
    /// Name of the kernel among `files`.
    pub kernel: String,
    /// Name of the initramfs among `files`.
    pub initramfs: String,
    /// Every file of the release but the manifest and its signature, by name.
    pub files: BTreeMap<String, ReleaseFile>,
    /// The capabilities that older releases lack, and the release's [architecture](Self::arch_name).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<String>,
}

impl Manifest {
    /// Returns the name of the release's architecture, which this program may not know.
    #[must_use]
    pub fn arch_name(&self) -> &str {
        let named = self.features.iter().find_map(|feature| feature.strip_prefix(ARCH_PREFIX));
        named.unwrap_or(Arch::Amd64.name())
    }

    /// Records the release's architecture.
    pub fn set_arch(&mut self, arch: Arch) {
        self.features.retain(|feature| !feature.starts_with(ARCH_PREFIX));
        self.features.push(format!("{ARCH_PREFIX}{arch}"));
    }

    /// Returns an error unless the release is built for the architecture `needed`.
    pub fn check_arch(&self, needed: Arch) -> Result<(), WrongArchError> {
        if self.arch_name() == needed.name() {
            return Ok(());
        }
        Err(WrongArchError { version: self.version.clone(), found: self.arch_name().to_owned(), needed })
    }
}

/// The error for a release whose architecture differs from the machine's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("image {version} is built for {found} and cannot run on an {needed} machine")]
pub struct WrongArchError {
    version: String,
    found: String,
    needed: Arch,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(more: &str) -> Manifest {
        let known = r#""format": 1, "version": "1.2.3", "flavor": "vm", "kernel_version": "6.1", "cmdline": "",
            "kernel": "vmlinuz", "initramfs": "initrd.zst", "files": {}"#;
        serde_json::from_str(&format!("{{{known}{more}}}")).unwrap()
    }

    #[test]
    fn a_manifest_without_an_architecture_is_for_amd64() {
        for old in [manifest(""), manifest(r#", "features": ["new-identity"]"#)] {
            assert_eq!(old.check_arch(Arch::Amd64), Ok(()));
            assert!(old.check_arch(Arch::Arm64).is_err());
        }
    }

    #[test]
    fn the_architecture_is_written_as_one_feature() {
        let mut new = manifest(r#", "features": ["arch=amd64", "new-identity"]"#);
        new.set_arch(Arch::Arm64);
        assert_eq!(new, manifest(r#", "features": ["new-identity", "arch=arm64"]"#));
        assert_eq!(Arch::from_name(new.arch_name()), Some(Arch::Arm64));
        assert_eq!(new.check_arch(Arch::Arm64), Ok(()));
    }

    #[test]
    fn an_unknown_architecture_is_refused_by_name() {
        let error = manifest(r#", "features": ["arch=riscv64"]"#).check_arch(Arch::Amd64).unwrap_err();
        assert_eq!(error.to_string(), "image 1.2.3 is built for riscv64 and cannot run on an amd64 machine");
    }
}

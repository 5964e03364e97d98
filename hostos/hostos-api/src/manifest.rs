//! The manifest of a release: what `images` writes beside kernel and initramfs, what `rmachine` and
//! the machine itself verify before they trust them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// File name of the manifest inside a release directory.
pub const MANIFEST_FILE: &str = "manifest.json";

/// File name of the manifest's ed25519 signature, in base64.
pub const SIGNATURE_FILE: &str = "manifest.json.sig";

/// The only layout of a release that this version reads and writes.
pub const FORMAT: u32 = 1;

/// Among [`Manifest::features`]: machines take a new identity from [`crate::FW_CFG_IDENTITY`].
pub const NEW_IDENTITY: &str = "new-identity";

/// The initramfs that the boot loader loads. It has disk drivers instead of the root.
pub const DISK_INITRAMFS_FILE: &str = "initrd-disk.zst";

/// Where the root filesystem begins in [`Manifest::initramfs`], in releases that have a [`DISK_INITRAMFS_FILE`].
/// Only the release's own stage 1 relies on it. It is aligned to a page.
pub const ROOT_OFFSET: u64 = 4096;

/// GRUB for BIOS, compressed with zstd: its boot sector, then its core image.
pub const BIOS_LOADER_FILE: &str = "grub-bios.zst";

/// Debian's signed shim, which UEFI firmware starts; compressed with zstd.
pub const SHIM_FILE: &str = "shim-efi.zst";

/// Debian's signed GRUB, which the shim starts; compressed with zstd.
pub const EFI_LOADER_FILE: &str = "grub-efi.zst";

/// Which computers a release boots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Flavor {
    /// Virtual machines: a small kernel with the drivers of hypervisors and clouds.
    Vm,
    /// Real hardware: a kernel with drivers for it.
    Metal,
}

impl Flavor {
    /// Its name in manifests and paths.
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
    /// Lower-case hex.
    pub sha256: String,
    /// Bytes.
    pub size: u64,
}

/// What a release directory holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// [`FORMAT`] of the release; a reader refuses others.
    pub format: u32,
    /// Version of the userland, semver.
    pub version: String,
    /// Which computers it boots.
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
    /// What its machines can do that those of older releases cannot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<String>,
}

//! Builds the contents of an installation medium: a release, and the boot loaders that load the release into memory.
//! The caller packs them into an ISO 9660 filesystem.
//!
//! GRUB reads its script from that filesystem, unless UEFI starts GRUB from a USB stick. In that case, GRUB reads a
//! copy of the script in the EFI partition.

use std::collections::BTreeMap;
use std::fs;

use hostos_api::manifest::{EFI_LOADER_FILE, MANIFEST_FILE, SHIM_FILE, SIGNATURE_FILE};
use update_core::{environment_block, kernel_argument};

use crate::fat::{Node, Volume};
use crate::install::{arch_of, efi_names};
use crate::layout::MIB;
use crate::{DiskError, Extent, Medium as _, MemoryDisk, Release};

/// The name of a file in an amd64 release. The file holds GRUB's boot sector for hybrid media, followed by GRUB's El
/// Torito image.
pub const CD_LOADER_FILE: &str = "grub-cd.zst";

/// The directory of the release on a medium.
pub const RELEASE_DIRECTORY: &str = "release";

const LABEL_ARGUMENT: &str = "rmachine.install.medium";
const EFI_VOLUME: Volume = Volume { extent: Extent { start: 0, size: 8 * MIB }, label: "RM-INSTALL" };
/// The length at which the kernel truncates its command line.
const COMMAND_LINE_LIMIT: usize = 2048;

/// The content of a medium.
#[non_exhaustive]
pub struct Parts {
    /// The volume label, which names the release. The installer finds the medium by this label.
    pub label: String,
    /// The files, by their paths.
    pub files: BTreeMap<String, Vec<u8>>,
    /// A FAT filesystem for UEFI.
    pub efi: Vec<u8>,
    /// The contents of [`CD_LOADER_FILE`], on architectures that have a BIOS.
    pub bios: Option<Vec<u8>>,
}

/// Extracts the boot medium's label from a kernel command line.
#[must_use]
pub fn booted_label(command_line: &str) -> Option<&str> {
    kernel_argument(command_line, LABEL_ARGUMENT)
}

/// Builds the contents of a medium that boots `release` with these additional kernel arguments.
pub fn parts(release: &Release, kernel_arguments: &[String]) -> Result<Parts, DiskError> {
    parts_without(release, kernel_arguments, &[])
}

/// Builds the contents of a medium like [`parts`], and leaves out the release's kernel arguments that are in `deleted`.
pub fn parts_without(
    release: &Release,
    kernel_arguments: &[String],
    deleted: &[String],
) -> Result<Parts, DiskError> {
    let arch = arch_of(release)?;
    let label = format!("RMACHINE_{}", release.id().digest[..8].to_ascii_uppercase());
    let script = script(release, &label, kernel_arguments, deleted)?;
    let listed = &release.manifest().files;
    listed.keys().try_for_each(|name| release.verify(name))?;
    let mut files = BTreeMap::new();
    for name in listed.keys().map(String::as_str).chain([MANIFEST_FILE, SIGNATURE_FILE]) {
        let path = release.dir().join(name);
        let content = fs::read(&path).map_err(|error| DiskError::Read(path, error))?;
        files.insert(format!("{RELEASE_DIRECTORY}/{name}"), content);
    }
    let efi = efi_partition(release, &script)?;
    files.insert("EFI/debian/grub.cfg".to_owned(), script);
    let bios = arch.is_amd64().then(|| release.loader(CD_LOADER_FILE)).transpose()?;
    Ok(Parts { label, files, efi, bios })
}

fn script(
    release: &Release,
    label: &str,
    kernel_arguments: &[String],
    deleted: &[String],
) -> Result<Vec<u8>, DiskError> {
    let manifest = release.manifest();
    let mut own = Vec::from_iter(manifest.cmdline.split_whitespace());
    own.retain(|word| deleted.iter().all(|unwanted| unwanted != word));
    let variables = [
        ("kernel", format!("/{RELEASE_DIRECTORY}/{}", manifest.kernel)),
        ("initramfs", format!("/{RELEASE_DIRECTORY}/{}", manifest.initramfs)),
        ("arguments", format!("{} {LABEL_ARGUMENT}={label} {}", own.join(" "), kernel_arguments.join(" "))),
    ];
    // What an environment block can hold is safe between single quotes too.
    environment_block(&variables, COMMAND_LINE_LIMIT)?;
    let assignments = variables.map(|(name, value)| format!("set {name}='{value}'\n")).concat();
    Ok((assignments + include_str!("installer.cfg")).into_bytes())
}

fn efi_partition(release: &Release, script: &[u8]) -> Result<Vec<u8>, DiskError> {
    let [shim_name, grub_name] = efi_names(arch_of(release)?);
    let shim = release.loader(SHIM_FILE)?;
    let grub = release.loader(EFI_LOADER_FILE)?;
    let programs = [Node::File(&shim_name, &shim), Node::File(&grub_name, &grub)];
    let script = [Node::File("grub.cfg", script)];
    let efi = [Node::Directory("boot", &programs), Node::Directory("debian", &script)];
    let mut partition = MemoryDisk::new(EFI_VOLUME.extent.size);
    EFI_VOLUME.plan(&[Node::Directory("efi", &efi)])?.write(&mut partition)?;
    EFI_VOLUME.commit(&mut partition)?;
    Ok(partition.read_at(partition.size() as usize, 0)?)
}

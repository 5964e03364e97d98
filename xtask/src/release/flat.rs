//! Builds a release without directories, as hosts such as GitHub require: `vm/vmlinuz` becomes `vm-vmlinuz`. Such a
//! release also includes boot disks.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use images::programs::{self, Profile};

use crate::{cargo, image};

/// Adds a built image's files and a boot disk. The `rmachine` for the architecture `writer` creates the disk.
pub(super) fn add_image(arch: Arch, flavor: Flavor, writer: Arch, output: &Path) -> Result<()> {
    let name = arch.release_directory(flavor);
    let dir = super::image_dir(arch, flavor);
    for entry in fs::read_dir(&dir).with_context(|| format!("could not read {}", dir.display()))? {
        let entry = entry?;
        super::install_file(
            &entry.path(),
            &output.join(format!("{name}-{}", entry.file_name().display())),
            0o644,
        )?;
    }
    // Clouds import the qcow2 disk, while the raw disk is written to a drive.
    let format = if flavor == Flavor::Vm { "qcow2" } else { "raw" };
    let store = tempfile::tempdir()?;
    let mut write = Command::new("env");
    write
        .args(programs::emulator(writer))
        .arg(image::programs_dir(writer, Profile::Release).join("rmachine"));
    write.arg("-s").arg(store.path()).args(["image", "disk", "--image"]).arg(&dir);
    let disk = output.join(format!("{name}-disk.{format}.gz"));
    cargo::output(write.arg(&disk))?;
    super::normalize_modes(&disk)
}

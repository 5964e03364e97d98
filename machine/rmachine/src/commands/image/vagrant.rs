//! A box for Vagrant's libvirt provider: a tar archive of a qcow2 disk, its description and a Vagrantfile.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use boot_disk::ImageOptions;
use hostos_config::Resource;
use machine_control::failure::Failure;
use machine_core::ignition::data_url;
use machine_store::Image;
use replace_file::Durability;
use serde_json::json;

const GIB: u64 = 1 << 30;
const DEFAULT_SIZE: u64 = 20 * GIB;
/// The published keys by which Vagrant first logs in to every box.
const KEYS: &str = include_str!("vagrant.pub");

/// Writes the Vagrant box atomically.
pub(super) fn write(image: &Image, path: &Path, mut options: ImageOptions) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::because(format!("could not write {}", path.display()), &error);
    // The user's config may hold secrets.
    let mode = if options.config.is_some() { 0o600 } else { 0o666 };
    let size = *options.size.get_or_insert(DEFAULT_SIZE);
    options.config = Some(config(options.config.as_deref()).into_bytes());
    let scratch = tempfile::tempdir_in(replace_file::directory_of(path)).map_err(failed)?;
    let disk = scratch.path().join("box.img");
    boot_disk::write_image(&super::disk::release_of(image)?, &disk, &options)
        .map_err(|error| failed(io::Error::other(error)))?;
    let metadata = json!({
        "provider": "libvirt",
        "architecture": crate::image::arch_of(image)?.name(),
        "format": "qcow2",
        "virtual_size": size.div_ceil(GIB),
    });
    let fill = |file: &mut File| {
        let mut archive = tar::Builder::new(file);
        append(&mut archive, "metadata.json", metadata.to_string().as_bytes())?;
        append(&mut archive, "Vagrantfile", include_bytes!("Vagrantfile"))?;
        append(&mut archive, "box.img", &fs::read(&disk)?)?;
        archive.finish()
    };
    replace_file::replace_via(&scratch.path().join("box"), path, mode, Durability::OldOrNew, fill)
        .map_err(failed)
}

fn append(archive: &mut tar::Builder<&mut File>, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(bytes.len() as u64);
    // vagrant-libvirt uses the modification time to distinguish a new disk from a disk that it has already uploaded.
    header.set_mtime(std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
    archive.append_data(&mut header, name, bytes)
}

/// Builds the box's Ignition config. Vagrant's public keys are written directly to `authorized_keys`, because Vagrant
/// removes them only from that file. The config also starts `systemd-networkd.service`, because Vagrant writes
/// `.network` files only if that unit is active.
fn config(users: Option<&[u8]>) -> String {
    let core = json!({ "name": "core" });
    let merged = Vec::from_iter(users.map(|bytes| json!({ "source": Resource::inline(bytes).source })));
    let config = json!({
        "ignition": { "version": "3.4.0", "config": { "merge": merged } },
        "storage": {
            "directories": [{ "path": "/home/core/.ssh", "mode": 0o700, "user": core, "group": core }],
            "files": [{
                "path": "/home/core/.ssh/authorized_keys", "mode": 0o600, "user": core, "group": core,
                "append": [{ "source": data_url(KEYS) }],
            }],
        },
        "systemd": { "units": [{
            "name": "multi-user.target",
            "dropins": [{ "name": "vagrant.conf", "contents": "[Unit]\nWants=systemd-networkd.service\n" }],
        }] },
    });
    config.to_string()
}

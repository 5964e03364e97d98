//! Builds the two initramfs files of a release. Both hold stage 1 and the kernel modules that are needed to mount the
//! root.
//!
//! The larger file, `initrd.zst`, also holds the squashfs root. That root is loop-mounted read-only, so it stays
//! compressed in memory. It is stored at the start of the file, where a boot disk can mount it directly, so the same
//! file works for QEMU, PXE and the slots of a boot disk.

use std::collections::BTreeMap;
use std::io;

use hostos_api::manifest::{DISK_INITRAMFS_FILE, ROOT_OFFSET};

use crate::kernel::Kernel;
use crate::modules::{Module, device_table};
use crate::tree::Tree;
use crate::{cpio, firmware, rootfs};

/// Builds the initramfs for QEMU and PXE. It consists of uncompressed archives of the root and the microcode, followed
/// by a compressed archive of everything else. The root's archive is left uncompressed for two reasons: the squashfs
/// image is already compressed, and a boot disk mounts that image directly from this file.
pub(crate) fn with_root(kernel: &Kernel, stage1: &[u8], root: Vec<u8>, level: i32) -> io::Result<Vec<u8>> {
    let mut plain = cpio::write_aligned("root.squashfs", &root, ROOT_OFFSET as usize);
    plain.resize(plain.len().next_multiple_of(firmware::ALIGNMENT), 0);
    Ok([plain, kernel.microcode.clone(), compress(&base(kernel, stage1), level)?].concat())
}

/// Builds the small initramfs that a boot disk's loader starts. It does not contain the root filesystem, and has the
/// disk drivers that are needed to mount the root from the disk.
pub(crate) fn for_disks(kernel: &Kernel, stage1: &[u8], level: i32) -> io::Result<Vec<u8>> {
    let mut tree = base(kernel, stage1);
    let table = device_table(&kernel.disk, &kernel.disk.iter().collect::<Vec<_>>());
    add_modules(&mut tree, "load.devices", table, &kernel.disk);
    Ok([kernel.microcode.clone(), compress(&tree, level)?].concat())
}

/// Extracts the stage 1 program from the files of a release.
pub(crate) fn stage1_of(files: &BTreeMap<String, Vec<u8>>) -> Option<Vec<u8>> {
    let archive = zstd::decode_all(cpio::skip(files.get(DISK_INITRAMFS_FILE)?)).ok()?;
    cpio::find(&archive, "init").map(<[u8]>::to_vec)
}

fn base(kernel: &Kernel, stage1: &[u8]) -> Tree {
    let mut tree = Tree::default();
    tree.char_device("dev/console", 0o600, 5, 1);
    for mount_point in ["newroot", "proc", "sys"] {
        tree.dir(mount_point, 0o755);
    }
    tree.file("init", 0o755, stage1.to_vec());
    add_modules(&mut tree, "load", rootfs::load_list(&kernel.root), &kernel.root);
    add_modules(&mut tree, "load.trial", rootfs::load_list(&kernel.trial), &kernel.trial);
    tree
}

fn add_modules(tree: &mut Tree, name: &str, list: String, modules: &[Module]) {
    tree.file(&format!("modules/{name}"), 0o644, list.into_bytes());
    for module in modules {
        tree.file(&format!("modules/{}", module.path), 0o644, module.content.clone());
    }
}

fn compress(tree: &Tree, level: i32) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(&cpio::write(tree), level)
}

//! The two initramfs files of a release. Both hold stage 1 and the modules that mount the root.

use std::io;

use hostos_api::manifest::ROOT_OFFSET;

use crate::kernel::Kernel;
use crate::modules::Module;
use crate::tree::Tree;
use crate::{cpio, rootfs};

/// For QEMU and PXE: a plain archive of the root, then a compressed one of the rest. The root is compressed already,
/// and a boot disk mounts it straight from this file.
pub(crate) fn with_root(kernel: &Kernel, stage1: &[u8], root: Vec<u8>) -> io::Result<Vec<u8>> {
    let plain = cpio::write_aligned("root.squashfs", &root, ROOT_OFFSET as usize);
    Ok([plain, compress(&base(kernel, stage1))?].concat())
}

/// For the boot loader: disk drivers instead of the root.
pub(crate) fn for_disks(kernel: &Kernel, stage1: &[u8]) -> io::Result<Vec<u8>> {
    let mut tree = base(kernel, stage1);
    add_modules(&mut tree, "load.trial", &kernel.trial);
    add_modules(&mut tree, "load.disk", &kernel.disk);
    compress(&tree)
}

fn base(kernel: &Kernel, stage1: &[u8]) -> Tree {
    let mut tree = Tree::default();
    tree.char_device("dev/console", 0o600, 5, 1);
    for mount_point in ["newroot", "proc", "sys"] {
        tree.dir(mount_point, 0o755);
    }
    tree.file("init", 0o755, stage1.to_vec());
    add_modules(&mut tree, "load", &kernel.root);
    tree
}

fn add_modules(tree: &mut Tree, list: &str, modules: &[Module]) {
    tree.file(&format!("modules/{list}"), 0o644, rootfs::load_list(modules).into_bytes());
    for module in modules {
        tree.file(&format!("modules/{}", module.path), 0o644, module.content.clone());
    }
}

fn compress(tree: &Tree) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(&cpio::write(tree), 19)
}

//! Assembles releases: kernel, initramfs, read-only root and manifest.
//!
//! A release is a directory of files, which any machine can boot unchanged. Building a release needs no root rights and
//! installs nothing. The build runs only the toolchain, Debian's `grub-mkimage`, the package tools, and qemu-user for a
//! foreign architecture. The package tools are either apt and dpkg, or `curl` and `gpgv`. The same inputs give the same
//! bytes. Nothing is printed: progress goes to the caller.

mod bios_core;
mod blocks;
mod cpio;
mod drbd;
mod e2fsck;
mod facts;
mod firmware;
mod initramfs;
pub mod kernel;
mod last_build;
mod loader;
mod modinfo;
mod module_index;
mod module_list;
mod modules;
pub mod notices;
mod package;
mod packed;
pub mod programs;
mod rebuild;
mod release;
mod revocations;
mod rootfs;
mod series;
mod sign;
mod squashfs;
mod tree;
mod zones;

pub use facts::Facts;
pub use package::{
    PackageError, check_archive, debian13_program, expire_lists, foreign_package, source_package, uses_apt,
};
pub use rebuild::{Rebuild, RebuildError};
pub use release::{BuildError, Options, Release, build, build_with, fetch, signing_key};
pub use series::Series;
pub use sign::{SignError, Signer, VerifyError, verify};

/// A callback that receives a short description of each step as it starts.
pub type Progress<'a> = &'a dyn Fn(&str);

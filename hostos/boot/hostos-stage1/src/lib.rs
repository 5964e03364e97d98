//! Code shared by the initramfs's `/init` and the real PID 1. It loads modules in a prepared order, mounts filesystems,
//! writes to the consoles, and switches to another root.
//!
//! This crate handles neither configs nor the network. It has almost no dependencies, because its binary stays in
//! memory until the root is found.

pub mod console;
pub mod drivers;
pub mod loopdev;
pub mod modules;
pub mod mounts;
pub mod own_disk;
pub mod root;
pub mod trim;
pub mod watchdog;

/// Where the initramfs keeps the compressed read-only root.
pub const ROOT_IMAGE: &str = "/root.squashfs";

/// The path, in the root filesystem, of the program that becomes PID 1.
pub const INIT: &str = "/usr/bin/hostbox";

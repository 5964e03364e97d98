//! What the first program of a machine and PID 1 proper share: loading modules in a prepared order,
//! mounting, writing to the consoles, and moving to another root.
//!
//! It knows no config and no network, and links next to nothing, because its binary lives in memory
//! until the root is found.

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

/// The program of the root that becomes PID 1.
pub const INIT: &str = "/usr/bin/hostbox";

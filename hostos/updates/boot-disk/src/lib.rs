//! The disk that a machine boots from, by BIOS or UEFI. The same code writes block devices, files and memory; it mounts
//! nothing and runs no program.
//!
//! | partition | MiB | content | written |
//! | --- | --- | --- | --- |
//! | 1 | 1 | GRUB's core for BIOS | at installation; with a new [`loader`] |
//! | 2 | 32 | FAT: shim, GRUB, its script and environment block | at installation; later one sector of the block, a new [`loader`], and a [`Wipe`] |
//! | 3, 4 | 256 each | FAT: slots A and B with kernel, initramfs, root and manifest | whole, by an update |
//! | 5 | the rest | ext4: the machine's state | by the machine |
//!
//! Every change takes effect when one final sector is written, after all other writes are synced. That sector is sector
//! 0 for an installation, the FAT boot sector for a slot, and the environment block for the choice of slot.

pub mod device;
mod disk;
mod efi_program;
mod error;
mod fat;
mod gpt;
mod image;
mod install;
pub mod installer;
mod layout;
pub mod loader;
mod medium;
mod qcow2;
mod release;
pub mod root_drive;
pub mod testing;
mod wipe;

pub use disk::BootDisk;
pub use efi_program::EfiProgram;
pub use error::DiskError;
pub use gpt::EfiPartition;
pub use image::{Format, ImageOptions, write_image};
pub use install::{Content, InstallOptions, Installation, inspect};
pub use layout::{Extent, MINIMUM_SIZE, STATE_PARTITION};
pub use medium::{Medium, MemoryDisk};
pub use release::Release;
pub use wipe::Wipe;

/// What the boot loader prints on the console before it starts an update on trial.
pub const TRIAL_MESSAGE: &str = "rmachine: trying the update";

/// A feature name for a release's manifest. It means that the release's disk images implement the protocol of QEMU's
/// guest agent.
pub const GUEST_AGENT_FEATURE: &str = "guest-agent";

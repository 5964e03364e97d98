//! The driver `metal`: real computers, on whose disks it installs our image.
//!
//! A computer boots the installer from this workstation's PXE server or from a boot medium. The driver searches the
//! network for the installer and tells it over ssh which disk to write. The boot files, which anyone can read,
//! therefore contain no secrets.
//!
//! An installation takes minutes and often needs manual steps, so it is not rolled back on failure. Its stage is stored
//! in the machine's record, and repeating the command continues from that stage.

mod controller;
mod disk;
mod driver;
mod first_config;
mod flags;
mod installer;
mod kernel_arguments;
mod kind;
mod lan;
mod owner;
mod pick;
mod plan;
mod power;
mod record;
mod setup;
mod terminal;
mod wait;
mod wake;

pub use kind::DRIVER;

const NAME: &str = "metal";
const SSH_PORT: u16 = 22;
/// The image's own user, who may run `sudo`.
const USER: &str = "core";

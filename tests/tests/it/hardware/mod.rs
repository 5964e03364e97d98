//! Tests the image on a range of hardware: other CPUs and devices, each supported QEMU, KVM, and both kernels. Also
//! tests an image built with a different toolchain.

mod kernels;
mod kvm;
mod platforms;
mod qemus;
mod toolchain;

/// The script that takes a compose project on the machine `dev` through a restart and a snapshot. It needs `PORT`, and
/// `root.tar` in the home directory.
const DAYS_WORK: &str = include_str!("days-work.sh");

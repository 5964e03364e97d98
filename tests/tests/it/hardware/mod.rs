//! The image on hardware that we did not choose: other CPUs and devices, each supported QEMU, KVM, and both kernels.
//! It is also built with a toolchain that we did not choose.

mod kernels;
mod kvm;
mod platforms;
mod qemus;
mod toolchain;

/// A compose project on the machine `dev`, through a restart and a snapshot. It needs `PORT`, and `root.tar` in the home
/// directory.
const DAYS_WORK: &str = include_str!("days-work.sh");

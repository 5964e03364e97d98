//! The image on hardware that we did not choose: other CPUs and devices, each supported QEMU, KVM, and both kernels.

mod kernels;
mod kvm;
mod platforms;
mod qemus;

/// A compose project on the machine `dev`, through a restart and a snapshot. It needs `PORT`, and `root.tar` in the home
/// directory.
const DAYS_WORK: &str = include_str!("days-work.sh");

//! The back end of QEMU's `vhost-user-fs` device. QEMU shares the guest's memory and hands over the device's queues;
//! from then on FUSE requests come straight from the guest's kernel, and file data is never copied on the way.
//!
//! A single thread does everything, so a request costs one wake-up and QEMU never sees a half-served queue. This crate
//! does not interpret the requests.
//!
//! One device carries all shares, as entries of a virtual root directory, because a separate PCI device for each share
//! could not be added on demand. virtiofsd is not used, because it needs root to show the files' owners.

mod burst;
mod device;
mod memory;
mod message;
mod ring;
#[cfg(test)]
mod tests;
mod workers;

use std::io::{self, IoSlice, IoSliceMut};
use std::os::unix::net::UnixStream;

/// How a request is answered.
#[non_exhaustive]
pub enum Reply {
    /// This many bytes are in the reply's buffers.
    Written(usize),
    /// Slow work that returns the reply. It runs on another thread while further requests are served.
    Deferred(Box<dyn FnOnce() -> Vec<u8> + Send>),
}

/// Serves the device until QEMU ends. `handle` gets the buffers of each request and of its reply. The buffers are the
/// guest's own memory and may change at any time, so `handle` must copy what it parses.
///
/// # Errors
/// QEMU does not follow the vhost-user protocol, or the guest's memory cannot be mapped.
pub fn serve(
    qemu: &UnixStream,
    handle: impl FnMut(&[IoSlice<'_>], &mut [IoSliceMut<'_>]) -> Reply,
) -> io::Result<()> {
    device::Device::new(handle)?.run(qemu)
}

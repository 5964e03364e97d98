//! The calls to KVM that are the same on every architecture.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use libc::{c_int, c_ulong};

const API_VERSION: c_int = 12;
const GET_API_VERSION: c_ulong = request(0, 0x00, 0);
pub(crate) const CREATE_VM: c_ulong = request(0, 0x01, 0);

pub(crate) const fn request(direction: c_ulong, number: c_ulong, size: usize) -> c_ulong {
    direction << 30 | (size as c_ulong) << 16 | 0xAE << 8 | number
}

/// Opens the KVM device and checks that its API version is supported.
pub(crate) fn open(device: &Path) -> Result<File, String> {
    let kvm = OpenOptions::new().read(true).write(true).open(device).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            format!("you may not open {} (`sudo usermod -aG kvm $USER`, then log in again)", device.display())
        }
        _ => format!("could not open {}: {error}", device.display()),
    })?;
    let version = call(&kvm, GET_API_VERSION, 0, "KVM_GET_API_VERSION")?;
    if version != API_VERSION {
        return Err(format!("KVM has API version {version}, not {API_VERSION}"));
    }
    Ok(kvm)
}

pub(crate) fn call(
    file: &impl AsRawFd,
    request: c_ulong,
    argument: c_ulong,
    name: &str,
) -> Result<c_int, String> {
    // SAFETY: each request of this crate is given either a number or a pointer to the structure of its
    // declared size, which lives until the call returns.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), request, argument) };
    if result < 0 { Err(format!("{name} failed: {}", io::Error::last_os_error())) } else { Ok(result) }
}

pub(crate) fn fd(raw: c_int) -> OwnedFd {
    // SAFETY: KVM_CREATE_VM and KVM_CREATE_VCPU return a new descriptor that has no other owner.
    unsafe { OwnedFd::from_raw_fd(raw) }
}

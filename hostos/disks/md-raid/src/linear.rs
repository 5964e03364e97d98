//! Assembles linear arrays with the device mapper on kernels that lack the linear RAID driver, such as Debian's 6.12.
//!
//! The superblocks are never modified. If the machine rolls back to a kernel with the driver, that kernel can therefore
//! still start the array.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::at;
use crate::superblock::{Extent, Superblock};

const CONTROL: &str = "/dev/mapper/control";
/// The sizes of `struct dm_ioctl` and `struct dm_target_spec` in the kernel's `dm-ioctl.h`.
const HEADER: usize = 312;
const TARGET: usize = 40;

#[derive(Clone, Copy)]
enum Request {
    Create = 3,
    Remove = 4,
    Resume = 6,
    LoadTable = 9,
}

/// Whether `member` belongs to a linear array that the kernel's RAID driver cannot start.
pub(crate) fn needs_device_mapper(member: &Path) -> io::Result<bool> {
    let is_linear = Superblock::read(member).is_some_and(|array| array.level == -1);
    Ok(is_linear && !load_module("linear")?)
}

/// Concatenates the members into one device-mapper device, and makes `path` a symbolic link to that device.
pub(crate) fn start(path: &Path, members: &[PathBuf]) -> io::Result<()> {
    let incomplete = || io::Error::other("a linear array needs each of its members exactly once");
    let array = members.first().and_then(|member| Superblock::read(member)).ok_or_else(incomplete)?;
    let extents = members.iter().filter_map(|member| Some((member.as_path(), Extent::read(member)?)));
    let targets = table(extents.collect(), array.active).ok_or_else(incomplete)?;

    load_module("dm_mod")?;
    let control = File::open(CONTROL).map_err(|error| at(Path::new(CONTROL), &error))?;
    let name = format!("md-{}", array.uuid.simple());
    let send = |request, targets: &[Vec<u8>]| call(&control, request, &name, targets);
    let device = send(Request::Create, &[])?;
    if let Err(error) = send(Request::LoadTable, &targets).and_then(|_| send(Request::Resume, &[])) {
        // Removing the device releases its members for a repair. Only the original error is reported.
        let _ = send(Request::Remove, &[]);
        return Err(io::Error::other(format!("{error}; `dmesg` has the reason")));
    }
    fs::create_dir_all("/dev/md")?;
    std::os::unix::fs::symlink(format!("/dev/dm-{}", libc::minor(device)), path)
}

fn load_module(name: &str) -> io::Result<bool> {
    Ok(Command::new("/usr/bin/modprobe").arg(name).output()?.status.success())
}

/// Encodes a device-mapper target for each member, in the array's order. Returns `None` unless each active position
/// (role) in the array has exactly one member.
fn table(mut extents: Vec<(&Path, Extent)>, active: u32) -> Option<Vec<Vec<u8>>> {
    extents.retain(|(_, extent)| u32::from(extent.role) < active);
    extents.sort_by_key(|(_, extent)| extent.role);
    if !extents.iter().map(|(_, extent)| u32::from(extent.role)).eq(0..active) {
        return None;
    }
    let mut targets = Vec::new();
    let mut start: u64 = 0;
    for (member, extent) in extents {
        let parameters = format!("{} {}\0", member.display(), extent.offset);
        let size = (TARGET + parameters.len()).next_multiple_of(8);
        let mut target = vec![0; size];
        put(&mut target, 0, &start.to_ne_bytes());
        put(&mut target, 8, &extent.length.to_ne_bytes());
        put(&mut target, 20, &(size as u32).to_ne_bytes());
        put(&mut target, 24, b"linear");
        put(&mut target, TARGET, parameters.as_bytes());
        targets.push(target);
        start = start.checked_add(extent.length)?;
    }
    Some(targets)
}

/// Sends a request about the device `name`, and returns the device's number.
#[expect(unsafe_code, reason = "the device mapper has only ioctls")]
fn call(control: &File, request: Request, name: &str, targets: &[Vec<u8>]) -> io::Result<libc::dev_t> {
    let mut message = [vec![0; HEADER], targets.concat()].concat();
    // The interface's version, the size of the message, where its targets begin, and how many there are.
    for (offset, value) in [(0, 4), (12, message.len()), (16, HEADER), (20, targets.len())] {
        put(&mut message, offset, &(value as u32).to_ne_bytes());
    }
    put(&mut message, 48, name.as_bytes());
    let code = libc::_IOWR::<[u8; HEADER]>(0xfd, request as u32);
    // SAFETY: the kernel reads and writes no more than the size in the header, which is the length of `message`.
    if unsafe { libc::ioctl(control.as_raw_fd(), code, message.as_mut_ptr()) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(u64::from_ne_bytes(*message[40..].first_chunk().expect("the header is longer")))
}

fn put(bytes: &mut [u8], offset: usize, value: &[u8]) {
    bytes[offset..offset + value.len()].copy_from_slice(value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_follow_each_other_by_role_and_none_may_be_missing() {
        let member = |path, role, length| (Path::new(path), Extent { role, offset: 8, length });
        let targets = table(vec![member("/dev/a", 1, 50), member("/dev/b", 0, 70)], 2).unwrap();
        assert!(targets[1][TARGET..].starts_with(b"/dev/a 8\0"));
        assert_eq!(targets[1][..8], 70u64.to_ne_bytes());
        assert_eq!(table(vec![member("/dev/a", 1, 50)], 2), None);
        assert_eq!(table(vec![member("/dev/a", 0, 50), member("/dev/b", 0, 50)], 2), None);
    }
}

//! Lists, freezes, thaws and trims the writable filesystems on the machine's disks.
#![allow(unsafe_code, reason = "filesystems are frozen and thawed by ioctl")]

use std::fs;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use nix::sys::statvfs::statvfs;
use serde_json::{Value, json};

mod ioctl {
    nix::ioctl_readwrite!(freeze, b'X', 119, libc::c_int);
    nix::ioctl_readwrite!(thaw, b'X', 120, libc::c_int);
}

struct Filesystem {
    /// The device's name below `/dev`.
    device: String,
    path: String,
    kind: String,
}

/// Freezes the filesystems mounted at `paths`, or all filesystems if `paths` is `None`. Returns how many are frozen. If
/// freezing fails, all filesystems are thawed.
pub(super) fn freeze(paths: Option<&[String]>) -> io::Result<usize> {
    let mut chosen = mounted()?;
    if let Some(paths) = paths {
        if let Some(path) = paths.iter().find(|path| chosen.iter().all(|it| it.path != **path)) {
            return Err(io::Error::other(format!("{path} is not where a writable disk is mounted")));
        }
        chosen.retain(|filesystem| paths.contains(&filesystem.path));
    }
    let mut count = 0;
    // Freeze in reverse mount order, because a filesystem on a loop device must flush to a filesystem that was mounted
    // earlier.
    for filesystem in chosen.iter().rev() {
        match filesystem.set_frozen(true) {
            Ok(()) | Err(Errno::EBUSY) => count += 1,
            // Some filesystems, such as FAT, do not support freezing.
            Err(Errno::EOPNOTSUPP) => {}
            Err(error) => {
                thaw()?;
                return Err(io::Error::other(format!("cannot freeze {}: {error}", filesystem.path)));
            }
        }
    }
    Ok(count)
}

/// Thaws all filesystems, also those that an earlier agent froze, and returns their number.
pub(super) fn thaw() -> io::Result<usize> {
    let mut count = 0;
    let mut errors = Vec::new();
    for filesystem in mounted()? {
        match filesystem.set_frozen(false) {
            Ok(()) => count += 1,
            // It is not frozen, or it was hidden or unmounted.
            Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(error) => errors.push(format!("cannot thaw {}: {error}", filesystem.path)),
        }
    }
    if errors.is_empty() { Ok(count) } else { Err(io::Error::other(errors.join("; "))) }
}

pub(super) fn trim() -> io::Result<Value> {
    let trim = |Filesystem { path, .. }| match hostos_stage1::trim::trim(Path::new(&path)) {
        Ok(bytes) => json!({ "path": path, "trimmed": bytes, "minimum": 0 }),
        Err(error) => json!({ "path": path, "error": error.to_string() }),
    };
    Ok(json!({ "paths": mounted()?.into_iter().map(trim).collect::<Value>() }))
}

pub(super) fn describe() -> io::Result<Value> {
    let describe = |Filesystem { device, path, kind }| {
        let mut entry = json!({ "name": device, "mountpoint": path, "type": kind, "disk": [] });
        if let Ok(space) = statvfs(path.as_str()) {
            let used = space.blocks() - space.blocks_free();
            entry["used-bytes"] = (used * space.fragment_size()).into();
            entry["total-bytes"] = ((used + space.blocks_available()) * space.fragment_size()).into();
        }
        entry
    };
    Ok(mounted()?.into_iter().map(describe).collect())
}

impl Filesystem {
    fn set_frozen(&self, is_frozen: bool) -> nix::Result<()> {
        let file = open(self.path.as_str(), OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty())?;
        let request = if is_frozen { ioctl::freeze } else { ioctl::thaw };
        let mut unused = 0;
        // SAFETY: the descriptor is open, and the argument is one integer that outlives the call.
        unsafe { request(file.as_raw_fd(), &raw mut unused) }.map(drop)
    }
}

fn mounted() -> io::Result<Vec<Filesystem>> {
    Ok(parse(&String::from_utf8_lossy(&fs::read("/proc/self/mounts")?)))
}

/// Parses the mount table, listing each filesystem once, at its first writable mount.
fn parse(mounts: &str) -> Vec<Filesystem> {
    let mut found: Vec<Filesystem> = Vec::new();
    for line in mounts.lines().filter_map(|line| line.strip_prefix("/dev/")) {
        let [device, path, kind, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
        // Opening a FUSE filesystem waits for its server, which may be waiting for a frozen disk.
        let is_suitable = options.starts_with("rw") && !kind.starts_with("fuse");
        if is_suitable && found.iter().all(|known| known.device != device) {
            let path = path
                .replace("\\040", " ")
                .replace("\\011", "\t")
                .replace("\\012", "\n")
                .replace("\\134", "\\");
            found.push(Filesystem { device: device.into(), path, kind: kind.into() });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_writable_disk_counts_once() {
        let mounts = "/dev/loop0 / squashfs ro 0 0\n/dev/vda5 /var ext4 rw,nodev 0 0\netc /etc overlay rw 0 0\n\
                      /dev/vdb /var/my\\040data xfs rw 0 0\n/dev/vda5 /var/bound ext4 rw 0 0\n\
                      /dev/fuse /var/remote fuse rw 0 0\nserver:/a /var/a nfs4 rw 0 0\n";
        let paths: Vec<_> = super::parse(mounts).into_iter().map(|it| it.path).collect();
        assert_eq!(paths, ["/var", "/var/my data"]);
    }
}

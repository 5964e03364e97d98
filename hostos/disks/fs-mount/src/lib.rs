//! Mounts a filesystem as mount(8) and its helpers for NFS and CIFS do, using only system calls. The program `mount`,
//! mount units and the engine's volumes use this crate.
//!
//! It resolves the names of devices and servers, and never calls getaddrinfo. No error contains a password.

mod cifs;
mod nfs;
mod options;
mod server;

use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;
use nix::mount::MsFlags;

use options::Options;

/// Why a mount failed. The caller adds the source and the mount point to the message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MountError {
    /// The source or the options are invalid.
    #[error("{0}")]
    Invalid(String),
    /// The server's name did not resolve, or the server did not accept a connection. A later attempt may succeed.
    #[error("cannot reach the server {server}: {reason}")]
    Unreachable {
        /// The server's name as the caller gave it.
        server: String,
        /// What the resolver or the connection reported.
        reason: String,
    },
    /// The system call failed.
    #[error("{}{}{hint}", errno.desc(), if hint.is_empty() { "" } else { "; " })]
    Kernel {
        /// The error number of the system call.
        errno: Errno,
        /// Advice on what to check, or an empty string.
        hint: &'static str,
    },
}

/// The source, type and options of a mount.
#[derive(Clone, Debug)]
pub struct Mount {
    source: String,
    kind: String,
    options: Options,
}

impl Mount {
    /// Describes a mount by the fields of an fstab line. If `kind` is empty or `auto`, the filesystem type is detected.
    #[must_use]
    pub fn new(source: &str, kind: &str, options: &str) -> Self {
        let options = Options::parse(options);
        let kind = match kind {
            _ if options.flags.intersects(MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_MOVE) => {
                "none"
            }
            "" | "auto" if source.starts_with("//") => "cifs",
            "" | "auto" if !source.starts_with('/') && source.contains(":/") => "nfs",
            "auto" => "",
            kind => kind,
        };
        Self { source: source.to_owned(), kind: kind.to_owned(), options }
    }

    /// Whether the options modify an existing mount, in which case no source is needed.
    #[must_use]
    pub fn changes_existing(&self) -> bool {
        self.options.flags.contains(MsFlags::MS_REMOUNT) || !self.options.propagation.is_empty()
    }

    /// Whether the files are on an NFS or CIFS server.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        matches!(self.kind.as_str(), "nfs" | "nfs4" | "cifs" | "smb3")
    }

    /// Checks that the server of a remote mount accepts connections. Blocks for at most 20 seconds.
    pub fn check_server(&self) -> Result<(), MountError> {
        match self.kind.as_str() {
            "nfs" | "nfs4" => nfs::server(self).map(drop),
            "cifs" | "smb3" => cifs::server(self).map(drop),
            _ => Ok(()),
        }
    }

    /// Mounts the source on `target`. Without a source, changes the existing mount. Blocks for minutes if a server
    /// accepts the connection and then stays silent.
    pub fn mount(&self, target: &Path) -> Result<(), MountError> {
        let Options { flags, propagation, data } = &self.options;
        let call = |source: &str, kind: &str, data: &[String]| {
            let data = Some(data.join(",")).filter(|data| !data.is_empty());
            nix::mount::mount(Some(source), target, Some(kind), *flags, data.as_deref())
        };
        let change = |flags| nix::mount::mount(None::<&str>, target, None::<&str>, flags, None::<&str>);
        if !self.source.is_empty() || propagation.is_empty() || flags.contains(MsFlags::MS_REMOUNT) {
            match self.kind.as_str() {
                "nfs" | "nfs4" => nfs::mount(self, |source, data| call(source, &self.kind, data))?,
                "cifs" | "smb3" => cifs::mount(self, |source, data| call(source, &self.kind, data))?,
                "none" => call(&self.source, "none", data).map_err(plain)?,
                _ => self.mount_local(call)?,
            }
        }
        if let Some(flags) = self.options.restrictions_of_bind() {
            change(flags).map_err(plain)?;
        }
        if !propagation.is_empty() {
            change(*propagation).map_err(plain)?;
        }
        Ok(())
    }

    fn mount_local(&self, call: impl Fn(&str, &str, &[String]) -> nix::Result<()>) -> Result<(), MountError> {
        let missing = || MountError::Invalid(format!("there is no device {}", self.source));
        let source = match block_devices::is_device_name(&self.source) {
            true => block_devices::find(&self.source).ok_or_else(missing)?,
            false => PathBuf::from(&self.source),
        };
        let kinds = if self.kind.is_empty() { kinds_on(&source)? } else { vec![self.kind.clone()] };
        let mut data = self.options.data.clone();
        if kinds == ["btrfs"] {
            data.extend(btrfs_members(&source).iter().map(|device| format!("device={}", device.display())));
        }
        let mut errno = Errno::EINVAL;
        for kind in &kinds {
            match call(&source.to_string_lossy(), kind, &data) {
                Ok(()) => return Ok(()),
                Err(Errno::EINVAL) => {}
                Err(error) => errno = error,
            }
        }
        let hint = match errno {
            Errno::ENOTBLK => "an image file needs a loop device",
            Errno::ENODEV => "the kernel does not know this filesystem",
            Errno::EINVAL if kinds.len() > 1 => "no known filesystem is on it",
            Errno::EINVAL => "check the type and the options; `dmesg` may have the reason",
            _ => "",
        };
        Err(MountError::Kernel { errno, hint })
    }
}

fn plain(errno: Errno) -> MountError {
    MountError::Kernel { errno, hint: "" }
}

/// Returns the filesystem type in a device's signature. Without a known signature, returns all types that the kernel
/// has loaded.
fn kinds_on(device: &Path) -> Result<Vec<String>, MountError> {
    let unreadable = |error: io::Error| plain(Errno::from_raw(error.raw_os_error().unwrap_or_default()));
    match block_devices::probe(device).map_err(unreadable)?.format.as_str() {
        // The kernel's driver for NTFS has another name.
        "" | "ntfs" => {
            let loaded = fs::read_to_string("/proc/filesystems").unwrap_or_default();
            Ok(loaded.lines().filter_map(|line| line.strip_prefix('\t')).map(str::to_owned).collect())
        }
        format @ ("swap" | "crypto_LUKS" | "BitLocker" | "linux_raid_member" | "LVM2_member"
        | "ceph_bluestore") => {
            Err(MountError::Invalid(format!("it holds {format}, which is not a filesystem")))
        }
        format => Ok(vec![format.to_owned()]),
    }
}

/// Finds the other devices of the btrfs filesystem on `device`. The kernel needs all of them for the mount. On other
/// systems, udev registers them.
fn btrfs_members(device: &Path) -> Vec<PathBuf> {
    let identity = |device: &Path| block_devices::probe(device).ok().filter(|found| found.format == "btrfs");
    let Some(own) = identity(device) else { return Vec::new() };
    let all = fs::read_dir("/sys/class/block").into_iter().flatten().flatten();
    // Skip the members of RAID and multipath devices, because they show the same filesystem as the combined device.
    let unclaimed = all
        .filter(|entry| fs::read_dir(entry.path().join("holders")).is_ok_and(|mut it| it.next().is_none()));
    let others = unclaimed.map(|entry| Path::new("/dev").join(entry.file_name()));
    others
        .filter(|other| other != device && identity(other).is_some_and(|found| found.uuid == own.uuid))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_gives_the_type_of_a_remote_filesystem() {
        let kind = |source, options| Mount::new(source, "auto", options).kind;
        assert_eq!([kind("nas:/x", ""), kind("//nas/x", ""), kind("/dev/a:/b", "")], ["nfs", "cifs", ""]);
        assert_eq!(kind("//var/x", "bind"), "none");
    }

    #[test]
    fn the_signature_gives_the_type_of_a_device() {
        let image = tempfile::NamedTempFile::new().unwrap();
        fs::write(&image, b"XFSB").unwrap();
        assert_eq!(kinds_on(image.path()).unwrap(), ["xfs"]);
        fs::write(&image, b"LUKS\xba\xbe").unwrap();
        assert!(kinds_on(image.path()).unwrap_err().to_string().contains("crypto_LUKS"));
    }
}

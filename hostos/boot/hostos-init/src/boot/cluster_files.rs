//! Lets a machine's administrators use the certificate with which the machine connects to its cluster's store.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

const DIRECTORY: &str = "/var/lib/fleet/tls";

/// The primary group of the user `core`. The supervisor also treats this group's members as administrators.
const GROUP: u32 = 500;

/// Lets the administrators' group read the key with which the machine connects to its cluster's store. When the TLS
/// files are renewed, the new files inherit that group from their directory.
pub(crate) fn share() -> io::Result<()> {
    share_with(Path::new(DIRECTORY), GROUP)
}

fn share_with(directory: &Path, group: u32) -> io::Result<()> {
    let Ok(meta) = fs::metadata(directory) else { return Ok(()) };
    chown(directory, None, Some(group))?;
    fs::set_permissions(directory, Permissions::from_mode(meta.mode() & 0o755 | 0o2050))?;
    let key = directory.join("key.pem");
    if key.exists() {
        chown(&key, None, Some(group))?;
        fs::set_permissions(&key, Permissions::from_mode(0o640))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_reads_the_key_and_nothing_else_that_is_secret() {
        let dir = tempfile::tempdir().unwrap();
        let tls = dir.path().join("tls");
        let group = nix::unistd::getgid().as_raw();
        share_with(&tls, group).expect("a machine without a cluster has none");
        fs::create_dir(&tls).unwrap();
        for name in ["key.pem", "ca-key.pem"] {
            fs::write(tls.join(name), "secret").unwrap();
            fs::set_permissions(tls.join(name), Permissions::from_mode(0o600)).unwrap();
        }
        share_with(&tls, group).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        assert_eq!((mode(&tls.join("key.pem")), mode(&tls.join("ca-key.pem"))), (0o640, 0o600));
        assert_eq!(mode(&tls) & 0o2050, 0o2050);
    }
}

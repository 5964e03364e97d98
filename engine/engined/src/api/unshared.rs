//! Warns a client when the source of a bind mount is not shared with the engine's machine. The client may be on the
//! workstation or in a container. With an unshared source, the new container gets an empty directory, and its data is
//! not where the user expects.

use std::path::Path;

use engine_core::record::Mounted;
use engine_daemon::{Container, Daemon};
use nix::sys::statfs::{FUSE_SUPER_MAGIC, statfs};

/// The engine label that rmachine gives to machines that run on the workstation.
const LOCAL_MACHINE: &str = "provider=qemu";
/// The system directories, which cause no warning. A user who bind-mounts one of them means the machine's own files.
const SYSTEM: &[&str] =
    &["/boot", "/dev", "/etc", "/home/core", "/lib", "/proc", "/run", "/sys", "/usr", "/var"];

/// Returns a warning for each bind mount whose source is not shared with this machine. `host` is the request's Host
/// header. It is used to recognise TCP clients, because only their header includes a port.
pub(super) fn warnings(daemon: &Daemon, host: &str, mounts: &[Mounted]) -> Vec<String> {
    if !daemon.config().labels.iter().any(|label| label == LOCAL_MACHINE) {
        return Vec::new();
    }
    let name = nix::unistd::gethostname().unwrap_or_default();
    let name = name.to_string_lossy();
    let warning = |mount: &Mounted| {
        let otherwise = if host.contains(':') {
            format!(
                ", or select the machine with `rmachine use {name}` instead of `rmachine env`: that shares whatever \
                 you mount"
            )
        } else if daemon.containers().iter().any(|container| may_be_client(container)) {
            " on the workstation: a request from a container shares nothing".to_owned()
        } else {
            // The request comes from a unit or a shell on the machine, so the machine's own path is intended.
            return None;
        };
        let path = mount.source.display();
        Some(format!(
            "{path} is not shared with this machine, so the container does not see your files there. \
             Share it with `rmachine mount {path} {name}`{otherwise}."
        ))
    };
    mounts.iter().filter(|mount| mount.is_bind() && is_unshared(&mount.source)).filter_map(warning).collect()
}

/// Returns whether a container may be an API client, because it is running with the engine's socket mounted.
fn may_be_client(container: &Container) -> bool {
    let record = container.view();
    record.check_alive().is_ok() && record.mounts.iter().any(|mount| mount.source.ends_with("docker.sock"))
}

fn is_unshared(path: &Path) -> bool {
    if SYSTEM.iter().any(|dir| path.starts_with(dir)) {
        return false;
    }
    // Both transports of shared directories are FUSE.
    let is_shared = path.ancestors().find_map(|dir| statfs(dir).ok()).map(|it| it.filesystem_type())
        == Some(FUSE_SUPER_MAGIC);
    // Files that were put on the machine are probably what the user wants, unless an earlier container made them.
    let has_content = path.is_file() || path.read_dir().is_ok_and(|mut entries| entries.next().is_some());
    let is_in_a_home = path.parent().is_some_and(|parent| parent.starts_with("/home"));
    !is_shared && (is_in_a_home || !has_content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machines_own_paths_need_no_share() {
        assert!(is_unshared(Path::new("/nowhere/site")));
        for own in ["/", "/var/run/docker.sock", "/etc/localtime", "/home/core/site"] {
            assert!(!is_unshared(Path::new(own)), "{own}");
        }
    }
}

//! Warns a client on the workstation that a bind names a path which its machine does not share. The container would
//! get an empty directory, and its data would end up where the user does not look.

use std::path::Path;

use engine_core::record::Mounted;
use nix::sys::statfs::{FUSE_SUPER_MAGIC, statfs};

/// rmachine gives it to the machines that run on the workstation.
const LOCAL_MACHINE: &str = "provider=qemu";
/// A bind of these is meant to be the machine's.
const SYSTEM: &[&str] =
    &["/boot", "/dev", "/etc", "/home/core", "/lib", "/proc", "/run", "/sys", "/usr", "/var"];

/// `host` is the request's Host header; only a client on TCP has a port in it.
pub(super) fn warnings(labels: &[String], host: &str, mounts: &[Mounted]) -> Vec<String> {
    if !labels.iter().any(|label| label == LOCAL_MACHINE) || !host.contains(':') {
        return Vec::new();
    }
    let name = nix::unistd::gethostname().unwrap_or_default();
    let name = name.to_string_lossy();
    let warning = |mount: &Mounted| {
        let path = mount.source.display();
        format!(
            "{path} is not shared with this machine, so the container does not see your files there. \
             Share it with `rmachine mount {path} {name}`, or select the machine with `rmachine use {name}` \
             instead of `rmachine env`: that shares whatever you mount."
        )
    };
    mounts.iter().filter(|mount| mount.kind == "bind" && is_unshared(&mount.source)).map(warning).collect()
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
    fn only_a_remote_client_of_a_local_machine_is_warned_of_what_is_not_there() {
        let count = |label: &str, host: &str, source: &str| {
            let mount = Mounted { kind: "bind".into(), source: source.into(), ..Mounted::default() };
            warnings(&[label.to_owned()], host, &[mount]).len()
        };
        assert_eq!(count(LOCAL_MACHINE, "127.0.0.1:2376", "/nowhere/site"), 1);
        assert_eq!(count("provider=hetzner", "127.0.0.1:2376", "/nowhere/site"), 0);
        assert_eq!(count(LOCAL_MACHINE, "api.moby.localhost", "/nowhere/site"), 0);
        for own in ["/", "/var/run/docker.sock", "/etc/localtime", "/home/core/site"] {
            assert_eq!(count(LOCAL_MACHINE, "127.0.0.1:2376", own), 0, "{own}");
        }
    }
}

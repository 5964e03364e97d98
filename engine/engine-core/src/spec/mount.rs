//! Converts a container's mounts for the runtime.

use std::path::Path;

use engine_types::spec::{Mount, MountKind, Propagation};

use crate::record::Mounted;

/// Converts a mount that a user requested.
pub fn mount(mount: &Mounted) -> Mount {
    let mut out = Mount {
        kind: if mount.is_tmpfs() { MountKind::Tmpfs } else { MountKind::Bind },
        source: mount.source.clone(),
        target: mount.target.clone(),
        readonly: !mount.rw,
        non_recursive: mount.non_recursive,
        readonly_below: mount.readonly_below,
        subpath: mount.subpath.clone(),
        propagation: propagation(&mount.propagation),
        data: mount.data.clone(),
        ..Mount::default()
    };
    if out.kind == MountKind::Tmpfs {
        let has = |word: &str| mount.flags.iter().any(|f| f == word);
        out.noexec = !has("exec");
        out.nosuid = !has("suid");
        out.nodev = !has("dev");
        out.readonly |= has("ro");
    }
    out
}

/// Returns a mount for a file that the engine provides, such as /etc/hosts.
pub fn file_mount(source: &Path, target: &str, readonly: bool) -> Mount {
    Mount { source: source.to_owned(), target: target.into(), readonly, ..Mount::default() }
}

fn propagation(word: &str) -> Propagation {
    match word {
        "shared" => Propagation::Shared,
        "rshared" => Propagation::Rshared,
        "slave" => Propagation::Slave,
        "rslave" => Propagation::Rslave,
        "private" => Propagation::Private,
        _ => Propagation::Rprivate,
    }
}

/// Returns the propagation that the root mount needs for shared and slave mounts to work.
pub(super) fn root_propagation(mounts: &[Mounted]) -> Propagation {
    let has = |words: [&str; 2]| mounts.iter().any(|m| words.contains(&m.propagation.as_str()));
    match () {
        () if has(["shared", "rshared"]) => Propagation::Shared,
        () if has(["slave", "rslave"]) => Propagation::Rslave,
        () => Propagation::Rprivate,
    }
}

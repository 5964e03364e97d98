//! Mounts in the runtime's terms.

use std::path::Path;

use engine_types::spec::{Mount, MountKind, Propagation};

use crate::record::Mounted;

/// A mount that a user requested.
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

/// A file of the engine's, such as /etc/hosts, put into the container.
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

/// A shared or slave mount needs a root that lets it through.
pub(super) fn root_propagation(mounts: &[Mounted]) -> Propagation {
    let has = |words: [&str; 2]| mounts.iter().any(|m| words.contains(&m.propagation.as_str()));
    match () {
        () if has(["shared", "rshared"]) => Propagation::Shared,
        () if has(["slave", "rslave"]) => Propagation::Rslave,
        () => Propagation::Rprivate,
    }
}

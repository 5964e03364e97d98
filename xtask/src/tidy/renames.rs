//! Checks that only the crate `replace-file` replaces files. Any other implementation would have to call `rename`, so
//! every such call must be listed here with a reason.

use super::Files;
use super::sources::product_uses;

const RENAMES: &[&str] = &["fs::rename", "renameat", ".persist("];

/// The files and directories whose code may rename.
const ALLOWED: &[&str] = &[
    "hostos/lib/replace-file/",
    // Move directories, or files that are complete already.
    "engine/builds/engine-build/src/context.rs",
    "engine/builds/engine-build/src/solve/cache/directories.rs",
    "engine/engine-cli/src/cp.rs",
    "engine/engine-daemon/src/staging.rs",
    "engine/engine-data/src/volumes.rs",
    "engine/engine-data/src/volumes/cluster.rs",
    "engine/engine-data/src/volumes/seed.rs",
    "engine/engine-image/src/store/",
    "engine/engine-shim/src/log.rs",
    "fleetd/cluster/swarm-node/src/joining/delivery.rs",
    "fleetd/swarm/replication-agent/src/files.rs",
    "fleetd/cluster/swarm-node/src/restore/pending.rs",
    "fleetd/kubernetes/kube-addons/src/volumes/directories.rs",
    "fleetd/swarm/swarm-agent/src/volumes/claims.rs",
    "kv/kv-store/src/redb_store.rs",
    "kv/kvd/src/logging/rotation.rs",
    "kv/kv-server/src/restore.rs",
    "kv/kv-config/src/etcd_dir.rs",
    "kv/kv-offline/src/seed.rs",
    "machine/drivers/machine-driver-qemu/src/disk.rs",
    "machine/machine-kubernetes/src/programs/download.rs",
    "machine/machine-provision/src/emulation/package.rs",
    "machine/rmachine/src/image/from_source.rs",
    "machine/machine-store/src/draft.rs",
    "machine/machine-store/src/image.rs",
    "machine/machine-store/src/leftovers.rs",
    "machine/machine-store/src/snapshot.rs",
    "machine/machine-store/src/store.rs",
    "machine/machine-cluster/src/replacement/copies.rs",
    "machine/machine-cluster/src/restore.rs",
    // Replace links and sockets.
    "fleetd/cluster/swarm-node/src/hosted/keys.rs",
    "hostos/boot/hostos-init/src/disk_links.rs",
    "hostos/userland/hostos-userland/src/zone.rs",
    "machine/machine-switch/src/serve.rs",
    "machine/machine-workstation/src/socket/server.rs",
    // Write a stream that does not fit into one blocking call.
    "engine/builds/engine-build/src/download.rs",
    "engine/builds/engine-build/src/solve/step.rs",
    "fleetd/cluster/backup-store/src/snapshot.rs",
    "fleetd/kubernetes/kubed/src/programs.rs",
    "hostos/userland/hostos-sed/src/in_place.rs",
    "kv/kvctl/src/snapshot.rs",
    "machine/rmachine/src/commands/export.rs",
    // Rename on behalf of a client.
    "hostos/boot/hostos-directories/src/changes/replay.rs",
    "hostos/network/hostos-sshd/src/sftp.rs",
    "hostos/userland/hostos-userland/src/mv/",
    "machine/machine-directories/src/session/names.rs",
    // Syncs several files at once.
    "engine/engine-data/src/durable.rs",
    // Renames relative to directory descriptors, so that no symbolic link can lead out of the root.
    "hostos/config/hostos-provision/src/root.rs",
    // Build tools.
    "images/src/",
    "xtask/",
];

pub(super) fn check(files: &Files) -> Vec<String> {
    let is_allowed = |path: &str| ALLOWED.iter().any(|allowed| path.starts_with(allowed));
    files
        .iter()
        .filter(|(path, _)| path.ends_with(".rs") && !is_allowed(path))
        .filter(|(path, text)| RENAMES.iter().any(|code| product_uses(path, text, code)))
        .map(|(path, _)| format!("{path}: use `replace-file`, or list this rename's reason in {}", file!()))
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_second_way_to_replace_a_file_is_refused() {
        let findings =
            |path: &str, code: &str| super::check(&[(path.to_owned(), code.to_owned())].into()).len();
        for code in ["std::fs::rename(new, path)", "file.persist(path)"] {
            assert_eq!(findings("kv/kvd/src/lib.rs", code), 1);
            assert_eq!(findings("hostos/lib/replace-file/src/lib.rs", code), 0);
        }
        assert_eq!(findings("kv/kvd/src/lib.rs", "store.rename(old, new)"), 0);
    }
}

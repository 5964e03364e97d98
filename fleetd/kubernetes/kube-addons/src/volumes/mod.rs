//! Volumes that are directories on one node's disk.
//!
//! Only managers write PersistentVolumes (see `provision`), because a client that may create one can mount any
//! directory of any node. Each node watches the volumes, and creates and deletes their directories (see `directories`).
//! After deleting a volume's directory, the node lists that volume in an annotation of its own Node. A manager then
//! deletes the PersistentVolume. The volumes are of the type `local`, for which kubelet applies `fsGroup`. Their size
//! is not enforced. kubed makes them volumes of the cluster, and `local` has what it needs for that.

mod directories;
mod local;
mod provision;

use kube_client::objects::PersistentVolume;

pub(crate) use directories::keep_directories;
pub use local::LocalVolume;
pub(crate) use provision::plan;

pub(crate) const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
pub(crate) const PROVISIONER: &str = "rmachine.io/local";
/// The directory of the volumes, relative to kubed's directory.
pub(crate) const DIRECTORY: &str = "volumes";

const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The key under which a volume records the name of its node.
const NODE: &str = "rmachine.io/node";
/// The annotation of a volume whose directory has existed. No node creates that directory again, so the volume's pods
/// wait for a restore instead of starting empty.
const HAS_DATA: &str = "rmachine.io/has-data";
/// The annotation in which a node reports the volume directories that it has deleted. The value is a comma-separated
/// list of the volumes' UIDs.
const DELETED: &str = "rmachine.io/deleted-volumes";

fn is_ours(volume: &PersistentVolume) -> bool {
    volume.metadata.annotation(PROVISIONED_BY) == PROVISIONER
}

/// Whether the volume's data is to be deleted.
fn is_discarded(volume: &PersistentVolume) -> bool {
    volume.status.phase == "Released" && volume.spec.persistent_volume_reclaim_policy == "Delete"
}

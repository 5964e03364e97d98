//! Describes a PersistentVolume of ours for the cluster's records of volumes. This module does no I/O.

use kube_client::objects::{Node, PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, json};

use super::{DIRECTORY, HAS_DATA, NODE, is_discarded, is_ours, provision};

/// A PersistentVolume whose data the cluster keeps.
#[derive(Debug, PartialEq)]
#[non_exhaustive]
pub struct LocalVolume {
    pub name: String,
    /// The name of the node that has the directory.
    pub node: String,
    /// The claim that is bound to the volume, as `NAMESPACE/NAME`, or nothing.
    pub claim: String,
    /// Whether the volume has got [`LocalVolume::data_patch`].
    pub has_data: bool,
}

impl LocalVolume {
    /// Returns `None` for a volume of another provisioner, with a directory of another name, or whose data is not meant
    /// to last: it is being deleted, its claim ends with a pod, or its claim has the label `rmachine.volumes=ignore`.
    #[must_use]
    pub fn of(volume: &PersistentVolume, claims: &[PersistentVolumeClaim]) -> Option<Self> {
        let name = &volume.metadata.name;
        let path = format!("{}/{DIRECTORY}/{name}", kube_core::layout::DIRECTORY);
        let claim = claims.iter().map(|it| &it.metadata).find(|it| it.uid == volume.spec.claim_ref.uid);
        let is_cache = claim.is_some_and(|claim| {
            claim.label("rmachine.volumes") == "ignore"
                || claim.owner_references.iter().any(|owner| owner.kind == "Pod")
        });
        if !is_ours(volume) || is_discarded(volume) || volume.spec.local.path != path || is_cache {
            return None;
        }
        Some(Self {
            name: name.clone(),
            node: volume.metadata.annotation(NODE).to_owned(),
            claim: claim.map(|claim| format!("{}/{}", claim.namespace, claim.name)).unwrap_or_default(),
            has_data: volume.metadata.annotations.contains_key(HAS_DATA),
        })
    }

    /// Returns the merge patch after which no node creates a volume's directory.
    #[must_use]
    pub fn data_patch() -> Value {
        json!({"metadata": {"annotations": {HAS_DATA: "true"}}})
    }

    /// Returns the PersistentVolume that replaces `volume` once its data is on another node. A volume's node cannot be
    /// changed.
    #[must_use]
    pub fn successor(volume: &Value, node: &Node) -> Value {
        let mut successor = json!({"spec": volume["spec"]});
        for field in ["name", "labels", "annotations", "finalizers"] {
            successor["metadata"][field] = volume["metadata"][field].clone();
        }
        successor["metadata"]["annotations"][NODE] = node.metadata.name.clone().into();
        successor["metadata"]["annotations"][HAS_DATA] = "true".into();
        successor["spec"]["nodeAffinity"] = provision::affinity(node);
        successor
    }
}

#[cfg(test)]
mod tests {
    use kube_client::objects::Object as _;

    use super::super::{PROVISIONED_BY, PROVISIONER};
    use super::*;

    #[test]
    fn only_lasting_data_in_our_directory_is_kept() {
        let claim_of = |path: &str, mut metadata: Value| {
            let volume = json!({
                "metadata": {"name": "v", "annotations": {PROVISIONED_BY: PROVISIONER}},
                "spec": {"local": {"path": path}, "claimRef": {"uid": "1"}},
            });
            for (field, value) in [("uid", "1"), ("namespace", "shop"), ("name", "data")] {
                metadata[field] = value.into();
            }
            let claim = PersistentVolumeClaim::decode(json!({"metadata": metadata})).unwrap();
            LocalVolume::of(&PersistentVolume::decode(volume).unwrap(), &[claim]).map(|volume| volume.claim)
        };
        let path = "/var/lib/kubernetes/volumes/v";
        assert_eq!(claim_of(path, json!({})).unwrap(), "shop/data");
        assert_eq!(claim_of("/var/lib/kubernetes/volumes/other", json!({})), None);
        assert_eq!(claim_of(path, json!({"ownerReferences": [{"kind": "Pod"}]})), None);
        assert_eq!(claim_of(path, json!({"labels": {"rmachine.volumes": "ignore"}})), None);
    }
}

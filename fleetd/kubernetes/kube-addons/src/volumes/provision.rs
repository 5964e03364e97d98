//! Plans the managers' work on volumes: creating a volume for each claim that has a node, and deleting volumes that are
//! no longer needed. This module does no I/O.

use kube_client::Snapshot;
use kube_client::objects::{Node, Object, PersistentVolume, PersistentVolumeClaim, Untyped};
use serde_json::{Value, json};

use super::{DELETED, DIRECTORY, NODE, PROVISIONED_BY, PROVISIONER, is_discarded, is_ours};
use crate::writes::Write;

const REQUESTED_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The finalizer that keeps a volume until the node has deleted its data, even if the user deletes the volume before
/// its claim.
const FINALIZER: &str = "rmachine.io/local-volume";

pub(crate) fn plan(
    nodes: &Snapshot<Node>,
    classes: &Snapshot<Untyped>,
    claims: &Snapshot<PersistentVolumeClaim>,
    volumes: &Snapshot<PersistentVolume>,
) -> Vec<Write> {
    let is_waiting = |claim: &&PersistentVolumeClaim| {
        claim.metadata.annotation(REQUESTED_PROVISIONER) == PROVISIONER
            && claim.spec.volume_name.is_empty()
            && claim.metadata.deletion_timestamp.is_none()
            && volumes.get(&volume_name(claim)).is_none()
    };
    let new = claims.iter().filter(is_waiting).filter_map(|claim| provision(claim, classes, nodes));
    new.chain(volumes.iter().filter(|it| is_ours(it)).filter_map(|volume| reclaim(volume, nodes))).collect()
}

fn volume_name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.metadata.uid)
}

fn provision(
    claim: &PersistentVolumeClaim,
    classes: &Snapshot<Untyped>,
    nodes: &Snapshot<Node>,
) -> Option<Write> {
    let metadata = &claim.metadata;
    let spec = &claim.spec;
    let class = classes.get(&spec.storage_class_name)?;
    if let Some(message) = unsupported(claim, &class.fields) {
        return Some(Write::warn(
            "PersistentVolumeClaim",
            metadata,
            "ProvisioningFailed",
            message.to_owned(),
        ));
    }
    let Some(node) = nodes.get(metadata.annotations.get(SELECTED_NODE)?) else {
        // The scheduler then chooses again.
        let path =
            format!("/api/v1/namespaces/{}/persistentvolumeclaims/{}", metadata.namespace, metadata.name);
        return Some(Write::Patch(path, json!({"metadata": {"annotations": {SELECTED_NODE: null}}})));
    };
    let name = volume_name(claim);
    let volume = json!({
        "metadata": {
            "name": name,
            "annotations": {PROVISIONED_BY: PROVISIONER, NODE: node.metadata.name},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "capacity": {"storage": spec.resources.requests.get("storage")},
            "accessModes": spec.access_modes,
            "storageClassName": spec.storage_class_name,
            "persistentVolumeReclaimPolicy": class.fields["reclaimPolicy"],
            "mountOptions": class.fields["mountOptions"],
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid,
            },
            "local": {"path": format!("{}/{DIRECTORY}/{name}", kube_core::layout::DIRECTORY)},
            "nodeAffinity": affinity(node),
        },
    });
    Some(Write::Create(PersistentVolume::PATH.into(), volume))
}

/// Returns the affinity that ties a volume's pods to its node.
pub(super) fn affinity(node: &Node) -> Value {
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node.metadata.label(HOSTNAME)]}]});
    json!({"required": {"nodeSelectorTerms": [term]}})
}

fn unsupported(claim: &PersistentVolumeClaim, class: &Value) -> Option<&'static str> {
    let has_node = claim.metadata.annotations.contains_key(SELECTED_NODE);
    let rules = [
        (claim.spec.volume_mode == "Block", "a local volume is a directory; use volumeMode: Filesystem"),
        (claim.spec.selector.is_some(), "a new volume has no labels; remove the claim's selector"),
        (claim.spec.data_source_ref.is_some(), "a local volume starts empty; remove the claim's dataSource"),
        (
            class.get("parameters").is_some(),
            "local volumes have no parameters; remove them from the StorageClass",
        ),
        (
            class["volumeBindingMode"] == "Immediate" && !has_node,
            "a local volume needs a node; use a StorageClass with volumeBindingMode: WaitForFirstConsumer",
        ),
    ];
    rules.into_iter().find_map(|(applies, message)| applies.then_some(message))
}

fn reclaim(volume: &PersistentVolume, nodes: &Snapshot<Node>) -> Option<Write> {
    let metadata = &volume.metadata;
    let path = format!("{}/{}", PersistentVolume::PATH, metadata.name);
    let has_data = |node: &Node| !node.metadata.annotation(DELETED).split(',').any(|uid| uid == metadata.uid);
    if is_discarded(volume) && nodes.get(metadata.annotation(NODE)).is_some_and(has_data) {
        return None;
    }
    if metadata.deletion_timestamp.is_none() {
        return is_discarded(volume).then_some(Write::Delete(path));
    }
    let is_held = volume.status.phase != "Bound" && metadata.finalizers.iter().any(|it| it == FINALIZER);
    is_held.then(|| {
        Write::Strategic(path, json!({"metadata": {"$deleteFromPrimitiveList/finalizers": [FINALIZER]}}))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot;

    fn planned(claims: &[Value], volumes: &[Value], deleted: &str) -> Vec<Write> {
        let node =
            json!({"metadata": {"name": "a", "labels": {HOSTNAME: "a"}, "annotations": {DELETED: deleted}}});
        let class = json!({"metadata": {"name": "local"}, "reclaimPolicy": "Delete"});
        plan(&snapshot(&[node]), &snapshot(&[class]), &snapshot(claims), &snapshot(volumes))
    }

    fn claim(node: &str, mode: &str) -> [Value; 1] {
        let annotations = json!({REQUESTED_PROVISIONER: PROVISIONER, SELECTED_NODE: node});
        let spec = json!({"storageClassName": "local", "volumeMode": mode});
        [
            json!({"metadata": {"name": "c", "namespace": "n", "uid": "1", "annotations": annotations}, "spec": spec}),
        ]
    }

    #[test]
    fn a_volume_goes_only_after_its_node_has_deleted_the_data() {
        let claim = claim("a", "Filesystem");
        let Some(Write::Create(_, volume)) = planned(&claim, &[], "").pop() else { panic!() };
        assert_eq!(volume["spec"]["local"]["path"], "/var/lib/kubernetes/volumes/pvc-1");
        let mut volume = [volume];
        volume[0]["metadata"]["uid"] = "v".into();
        volume[0]["status"]["phase"] = "Bound".into();
        assert_eq!(planned(&claim, &volume, "v"), [], "a node cannot have a bound volume deleted");
        volume[0]["status"]["phase"] = "Released".into();
        assert_eq!(planned(&[], &volume, "other"), []);
        assert!(matches!(planned(&[], &volume, "other,v")[..], [Write::Delete(_)]));
        volume[0]["metadata"]["deletionTimestamp"] = "now".into();
        assert_eq!(planned(&[], &volume, ""), []);
        assert!(matches!(planned(&[], &volume, "v")[..], [Write::Strategic(..)]));
        volume[0]["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        assert!(matches!(planned(&[], &volume, "")[..], [Write::Strategic(..)]));
        volume[0]["metadata"]["deletionTimestamp"] = Value::Null;
        assert_eq!(planned(&[], &volume, "v"), []);
    }

    #[test]
    fn a_claim_that_cannot_be_served_is_reported_or_handed_back() {
        assert!(matches!(planned(&claim("a", "Block"), &[], "")[..], [Write::Warn { .. }]));
        assert!(matches!(planned(&claim("gone", "Filesystem"), &[], "")[..], [Write::Patch(..)]));
    }
}

//! Deletes the pods that are in the way of a volume's move or restore. Their controllers create new ones.

use anyhow::Result;
use kube_client::Client;
use kube_client::objects::{Metadata, Untyped};
use swarm_api::volumes::{Clearance, Inventory, Phase, Transfer, Volume};
use swarm_store::keys;

use super::{Known, delete};

/// Answers a transfer's present step, once the volume's machine has named the pods that mount the volume. In the phase
/// `Stopping`, also deletes those pods.
pub(super) async fn clear(
    client: &Client,
    known: &Known<'_>,
    record: &Volume,
    transfer: &Transfer,
) -> Result<Option<Clearance>> {
    let inventory = known.kv.get(keys::inventory(&record.machine)).await?;
    let inventory: Inventory =
        inventory.and_then(|pair| serde_json::from_slice(&pair.value).ok()).unwrap_or_default();
    let of_machine = inventory.clearances.get(&record.id);
    let Some(of_machine) = of_machine.filter(|it| it.answers(transfer) && it.obstacle.is_empty()) else {
        return Ok(None);
    };
    let mut pods = match known.node_of(&record.machine) {
        Some(node) if !of_machine.pods.is_empty() => on_node(client, node).await?,
        _ => Vec::new(),
    };
    pods.retain(|pod| {
        of_machine.pods.contains(&pod.metadata.uid) && pod.metadata.deletion_timestamp.is_none()
    });
    let mut clearance = Clearance::new(transfer);
    if let Some(Untyped { metadata, .. }) = pods.iter().find(|pod| !has_controller(&pod.metadata)) {
        clearance.obstacle = format!(
            "the pod {}/{} uses {}, and no controller would create it again; delete it, and try again",
            metadata.namespace,
            metadata.name,
            record.title()
        );
    } else if transfer.phase == Phase::Stopping {
        for pod in &pods {
            delete_pod(client, &pod.metadata, None).await?;
        }
    }
    Ok(Some(clearance))
}

/// Deletes the pods that wait for a claim on the node that its volume has left. Returns whether there were none.
pub(super) async fn release(client: &Client, node: &str, claim: &str) -> Result<bool> {
    let mut pods = on_node(client, node).await?;
    pods.retain(|Untyped { metadata, fields, .. }| {
        let volumes = fields["spec"]["volumes"].as_array().into_iter().flatten();
        let mut names = volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
        let has_ended = matches!(fields["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        has_controller(metadata)
            && !has_ended
            && metadata.deletion_timestamp.is_none()
            && names.any(|name| claim.split_once('/') == Some((&metadata.namespace, name)))
    });
    for pod in &pods {
        // Such a pod has never started, or its machine is lost, so there is nothing to wait for.
        delete_pod(client, &pod.metadata, Some(0)).await?;
    }
    Ok(pods.is_empty())
}

async fn on_node(client: &Client, node: &str) -> Result<Vec<Untyped>> {
    Ok(client.list(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")).await?)
}

fn has_controller(pod: &Metadata) -> bool {
    pod.owner_references.iter().any(|owner| owner.controller)
}

async fn delete_pod(client: &Client, pod: &Metadata, grace_seconds: Option<u32>) -> Result<()> {
    let Metadata { namespace, name, uid, .. } = pod;
    tracing::info!(%namespace, pod = name, "deleting a pod because its volume is moved or restored");
    delete(client, &format!("/api/v1/namespaces/{namespace}/pods/{name}"), uid, grace_seconds).await
}

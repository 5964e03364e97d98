//! Replaces a PersistentVolume by one of the same name on another node, to which Kubernetes binds the claim again.
//!
//! The new object is stored in kv before the old one is deleted, so any manager can finish the work. It is not stored
//! with the claim, since the claim's owner could then make us create a volume for any directory.

use anyhow::Result;
use kube_addons::LocalVolume;
use kube_client::Client;
use kube_client::objects::{Node, Object as _, PersistentVolume};
use kv_client::{Txn, compare, op};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{delete, path_of, pods};

pub(super) const PREFIX: &str = "/_rmachine/kubernetes/successor/";

#[derive(Serialize, Deserialize)]
struct Successor {
    former_uid: String,
    former_node: String,
    claim: String,
    object: Value,
}

/// Stores the successor of a volume whose data is now on `node`.
pub(super) async fn begin(
    client: &Client,
    kv: &kv_client::Client,
    volume: &LocalVolume,
    node: &Node,
) -> Result<()> {
    let present = client.get(&path_of(&volume.name)).await?;
    let object = LocalVolume::successor(&present, node);
    // Another manager may have been faster.
    if object["spec"] == present["spec"] {
        return Ok(());
    }
    let successor = Successor {
        former_uid: present["metadata"]["uid"].as_str().unwrap_or_default().to_owned(),
        former_node: volume.node.clone(),
        claim: volume.claim.clone(),
        object,
    };
    let key = format!("{PREFIX}{}", volume.name);
    let put = op::put(key.clone(), serde_json::to_vec(&successor)?);
    kv.txn(Txn::new().when([compare::absent(key)]).then([put])).await?;
    Ok(())
}

/// Takes the next step of a replacement. `stored` is the value of its key.
pub(super) async fn advance(client: &Client, kv: &kv_client::Client, name: &str, stored: &str) -> Result<()> {
    let Successor { former_uid, former_node, claim, object } = serde_json::from_str(stored)?;
    let path = path_of(name);
    let written = match client.get(&path).await {
        Ok(present) if present["metadata"]["uid"] == former_uid => {
            delete(client, &path, &former_uid, None).await?;
            // The finalizers keep a bound volume. With the UID, the patch cannot reach the successor.
            client.patch(&path, &json!({"metadata": {"uid": former_uid, "finalizers": null}})).await
        }
        Ok(present) => {
            if pods::release(client, &former_node, &claim).await? && present["status"]["phase"] != "Pending" {
                kv.delete(format!("{PREFIX}{name}")).await?;
                tracing::info!(volume = name, claim, "a PersistentVolume has followed its data");
            }
            return Ok(());
        }
        Err(error) if error.is_not_found() => client.create(PersistentVolume::PATH, &object).await,
        Err(error) => Err(error),
    };
    match written {
        Err(error) if !error.is_not_found() && !error.is_conflict() => Err(error.into()),
        _ => Ok(()),
    }
}

//! The RBAC roles and bindings that our components need.
//!
//! They are handled like the API server's own default roles: each is reset at every start, unless the user has
//! annotated it with `rbac.authorization.kubernetes.io/autoupdate=false`.

use std::time::Duration;

use kube_client::{Client, Error};
use kube_core::layout::KUBED_GROUP;
use serde_json::{Value, json};

const GROUP: &str = "rbac.authorization.k8s.io";
/// The user name with which the API server authenticates to kubelets.
const KUBELET_CLIENT: &str = "kube-apiserver-kubelet-client";
/// The name of the RBAC role that lets kubed enforce network policies. These rights are not in kubed's main role,
/// because a manager of an older release would drop them when it resets the main role.
const POLICY_ROLE: &str = "rmachine:network-policy";
const RETRY: Duration = Duration::from_secs(1);

/// Applies the roles and bindings, and returns once all of them exist.
pub(crate) async fn grant(client: &Client) {
    let mut reported = None;
    for object in objects() {
        while let Err(error) = set(client, &object).await {
            // An API server that is not reachable yet is not logged here, because the caches report it.
            if error.code().is_some() && std::mem::replace(&mut reported, error.code()) != error.code() {
                tracing::warn!(%error, "could not grant access; trying again");
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

async fn set(client: &Client, object: &Value) -> Result<(), Error> {
    let collection = if object["kind"] == "ClusterRole" { "clusterroles" } else { "clusterrolebindings" };
    let path =
        format!("/apis/{GROUP}/v1/{collection}/{}", object["metadata"]["name"].as_str().unwrap_or_default());
    match client.get(&path).await {
        Ok(old)
            if old["metadata"]["annotations"]["rbac.authorization.kubernetes.io/autoupdate"] == "false" =>
        {
            Ok(())
        }
        Err(error) if !error.is_not_found() => Err(error),
        _ => client.apply(&path, object).await.map(drop),
    }
}

fn objects() -> [Value; 6] {
    let version = format!("{GROUP}/v1");
    let read = |group: &str, resources: &[&str]| json!({"apiGroups": [group], "resources": resources, "verbs": ["get", "list", "watch"]});
    let role = |metadata: Value, rules: &[Value]| json!({"apiVersion": version, "kind": "ClusterRole", "metadata": metadata, "rules": rules});
    let binding = |name: &str, role: &str, kind: &str, subject: &str| {
        json!({
            "apiVersion": version, "kind": "ClusterRoleBinding", "metadata": {"name": name},
            "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": role},
            "subjects": [{"apiGroup": GROUP, "kind": kind, "name": subject}],
        })
    };
    let kubed = [
        read("", &["nodes", "services", "persistentvolumes"]),
        read("discovery.k8s.io", &["endpointslices"]),
    ];
    let policies = [read("", &["pods", "namespaces"]), read("networking.k8s.io", &["networkpolicies"])];
    // The roles `edit` and `admin` include `view`.
    let for_viewers =
        json!({"name": "rmachine:metrics-reader", "labels": {format!("{GROUP}/aggregate-to-view"): "true"}});
    [
        role(json!({"name": POLICY_ROLE}), &policies),
        binding(POLICY_ROLE, POLICY_ROLE, "Group", KUBED_GROUP),
        role(json!({"name": KUBED_GROUP}), &kubed),
        binding(KUBED_GROUP, KUBED_GROUP, "Group", KUBED_GROUP),
        binding("rmachine:apiserver-kubelet-client", "system:kubelet-api-admin", "User", KUBELET_CLIENT),
        role(for_viewers, &[read("metrics.k8s.io", &["pods", "nodes"])]),
    ]
}

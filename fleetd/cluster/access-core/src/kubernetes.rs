//! Maps the roles to Kubernetes permissions. A reader gets `view` in all namespaces. A deployer also gets `edit` in one
//! namespace, which enforces the baseline Pod Security policy. An administrator gets full access.

use serde_json::{Value, json};

use crate::Role;
use crate::wire::NewUser;

const READERS: &str = "rmachine:read";
const RBAC: &str = "rbac.authorization.k8s.io";
const POLICY_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// Returns whether a client's header (in lower case) is forwarded to the API server. Headers that the API server trusts
/// as the caller's identity, such as `x-remote-user`, must not be forwarded. Impersonation headers are forwarded.
pub fn passes(header: &str) -> bool {
    const NAMES: [&str; 7] = [
        "accept",
        "accept-encoding",
        "content-type",
        "if-none-match",
        "upgrade",
        "user-agent",
        "x-stream-protocol-version",
    ];
    // The API server checks the right to impersonate.
    NAMES.contains(&header) || header.starts_with("sec-websocket-") || header.starts_with("impersonate-")
}

/// Returns the headers that identify a user to the API server. The user name includes the role, so that the role
/// appears in Kubernetes' "forbidden" errors.
pub fn identity(user: &NewUser) -> Vec<(&'static str, String)> {
    let group = if user.role == Role::Admin { "system:masters" } else { READERS };
    let mut headers = vec![
        ("x-remote-user", format!("rmachine:user:{}:{}", user.role, user.name)),
        ("x-remote-group", group.to_owned()),
    ];
    headers.extend(user.namespace.iter().map(|namespace| ("x-remote-group", deployers(namespace))));
    headers
}

fn deployers(namespace: &str) -> String {
    format!("rmachine:deploy:{namespace}")
}

/// A new namespace for the role `deploy`.
pub fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {POLICY_LABEL: "baseline"}}})
}

/// Checks that an existing namespace has the baseline policy. The policy is not added automatically: the namespace may
/// hold privileged pods, so an administrator must add it.
pub fn check_namespace(name: &str, namespace: &Value) -> Result<(), String> {
    if matches!(namespace["metadata"]["labels"][POLICY_LABEL].as_str(), Some("baseline" | "restricted")) {
        return Ok(());
    }
    Err(format!(
        "the role `deploy` needs a namespace under the baseline policy: an administrator can run \
         `kubectl label namespace {name} {POLICY_LABEL}=baseline`"
    ))
}

/// Returns the RBAC objects that grant readers their rights, each with its API path. If `namespace` is given, the
/// result also includes the binding for the deployers in that namespace.
pub fn bindings(namespace: Option<&str>) -> Vec<(String, Value)> {
    const NODES: &str = "rmachine:view-nodes";
    let object = |scope: &str, kind: &str, name: &str, mut fields: Value| {
        fields["apiVersion"] = format!("{RBAC}/v1").into();
        fields["kind"] = kind.into();
        fields["metadata"] = json!({"name": name});
        (format!("/apis/{RBAC}/v1{scope}/{}s/{name}", kind.to_lowercase()), fields)
    };
    let bind = |role: &str, group: &str| {
        json!({
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role},
            "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": group}],
        })
    };
    let nodes = json!({"rules": [{
        "apiGroups": ["", "metrics.k8s.io", "storage.k8s.io"],
        "resources": ["nodes", "pods", "persistentvolumes", "storageclasses"],
        "verbs": ["get", "list", "watch"],
    }]});
    let mut objects = Vec::new();
    if let Some(name) = namespace {
        objects.push(object(
            &format!("/namespaces/{name}"),
            "RoleBinding",
            "rmachine:deploy",
            bind("edit", &deployers(name)),
        ));
    }
    objects.extend([
        object("", "ClusterRoleBinding", READERS, bind("view", READERS)),
        object("", "ClusterRole", NODES, nodes),
        object("", "ClusterRoleBinding", NODES, bind(NODES, READERS)),
    ]);
    objects
}

//! The routes of the metrics API. The selected nodes or pods are fetched from the API server, and their usage is
//! fetched from the kubelets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube_client::objects::{Metadata, Node, Pod};
use kube_client::{Cache, Client, Error};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::usage::Usage;
use crate::Files;

/// The versions of the API, which have the same content.
const VERSIONS: [&str; 2] = ["metrics.k8s.io/v1beta1", "metrics.k8s.io/v1"];
const KUBELET_PORT: u16 = 10250;
const KUBELET_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a kubelet's summary is reused. kubelet measures every ten seconds.
const KEEP: Duration = Duration::from_secs(5);

pub(super) struct Api {
    pub(super) files: Files,
    client: Client,
    nodes: Cache<Node>,
    /// The cached usage of each node. It is locked during a scrape, so that concurrent requests share the scrape.
    usage: Mutex<BTreeMap<String, (Instant, Usage)>>,
}

/// What a request selects.
#[derive(Debug, PartialEq)]
struct Selection<'r> {
    is_pods: bool,
    name: Option<&'r str>,
    /// The path of the selected objects in the core API.
    path: String,
}

impl Api {
    pub(super) fn new(client: Client, nodes: Cache<Node>, files: Files) -> Self {
        Self { files, client, nodes, usage: Mutex::default() }
    }

    /// Handles a request, and returns the HTTP status and the body.
    pub(super) async fn answer(&self, method: &str, path: &str, query: &str) -> (u16, Value) {
        if method != "GET" || query.split('&').any(|pair| ["watch=true", "watch=1"].contains(&pair)) {
            return status(405, "MethodNotAllowed", "metrics can only be read and listed");
        }
        let not_found = || status(404, "NotFound", "the server could not find the requested resource");
        let Some((version, rest)) = split_version(path) else { return not_found() };
        if matches!(rest, "" | "/") {
            return (200, resources(version));
        }
        let Some(selection) = select(rest, query) else { return not_found() };
        let kind = if selection.is_pods { "PodMetrics" } else { "NodeMetrics" };
        match (self.measure(&selection, version, kind).await, selection.name) {
            (Ok(items), None) => (
                200,
                json!({"apiVersion": version, "kind": format!("{kind}List"), "metadata": {}, "items": items}),
            ),
            (Ok(mut items), Some(name)) => match items.pop() {
                Some(item) => (200, item),
                None => status(404, "NotFound", &format!("there are no metrics of \"{name}\"")),
            },
            (Err(Error::Status { code: 400, reason, message, .. }), _) => status(400, &reason, &message),
            (Err(error), _) => status(503, "ServiceUnavailable", &error_causes::with_causes(&error)),
        }
    }

    /// Returns the metrics of the selected objects, omitting objects that have not been measured.
    async fn measure(
        &self,
        selection: &Selection<'_>,
        version: &str,
        kind: &str,
    ) -> Result<Vec<Value>, Error> {
        let objects: Vec<(String, Metadata)> = if selection.is_pods {
            let pods = self.client.list::<Pod>(&selection.path).await?.into_iter();
            pods.filter(|pod| pod.status.phase == "Running")
                .map(|pod| (pod.spec.node_name, pod.metadata))
                .collect()
        } else {
            let nodes = self.client.list::<Node>(&selection.path).await?.into_iter();
            nodes.map(|node| (node.metadata.name.clone(), node.metadata)).collect()
        };
        let nodes = objects.iter().map(|(node, _)| node).collect();
        let mut usage = self.usage.lock().await;
        self.scrape(nodes, &mut usage).await;
        let item = |(node, metadata): &(String, Metadata)| {
            // Only the node that runs a pod is trusted to report the pod's usage.
            let (_, usage) = usage.get(node)?;
            let mut item = if selection.is_pods { usage.pod(metadata) } else { usage.node() }?.clone();
            item["apiVersion"] = version.into();
            item["kind"] = kind.into();
            item["metadata"] = json!({
                "name": metadata.name, "namespace": metadata.namespace, "labels": metadata.labels,
                "creationTimestamp": metadata.creation_timestamp,
            });
            Some(item)
        };
        Ok(objects.iter().filter_map(item).collect())
    }

    async fn scrape(&self, names: BTreeSet<&String>, usage: &mut BTreeMap<String, (Instant, Usage)>) {
        usage.retain(|_, (read, _)| read.elapsed() < KEEP);
        let nodes = self.nodes.borrow().clone();
        let files = Arc::new(self.files.clone());
        let mut scrapes = JoinSet::new();
        for name in names.into_iter().filter(|name| !usage.contains_key(*name)) {
            let Some(address) = nodes.get(name).filter(|it| it.is_ready()).and_then(Node::internal_ip) else {
                continue;
            };
            let name = name.clone();
            let files = files.clone();
            scrapes.spawn(async move {
                (name, summary(&format!("https://{address}:{KUBELET_PORT}"), &files).await)
            });
        }
        while let Some(Ok((node, summary))) = scrapes.join_next().await {
            let summary =
                summary.inspect_err(|error| tracing::warn!(%node, %error, "could not read metrics"));
            usage.insert(node, (Instant::now(), Usage::new(&summary.unwrap_or_default())));
        }
    }
}

async fn summary(kubelet: &str, files: &Files) -> Result<Value, String> {
    let client = Client::from_files(kubelet, &files.ca, &files.admin, &files.admin);
    let client = client.map_err(|error| error_causes::with_causes(&error))?.with_timeout(KUBELET_TIMEOUT);
    client
        .get("/stats/summary?only_cpu_and_memory=true")
        .await
        .map_err(|error| error_causes::with_causes(&error))
}

/// Splits a request's path into the API's version and the rest.
fn split_version(path: &str) -> Option<(&'static str, &str)> {
    VERSIONS.into_iter().find_map(|version| {
        let rest = path.strip_prefix("/apis/")?.strip_prefix(version)?;
        (rest.is_empty() || rest.starts_with('/')).then_some((version, rest))
    })
}

/// Parses what a request selects. Only plain names and selectors are accepted, because the path is forwarded with an
/// administrator's rights.
fn select<'r>(path: &'r str, query: &str) -> Option<Selection<'r>> {
    let parts: Vec<&str> = path.strip_prefix('/')?.split('/').collect();
    let is_name = |part: &&str| {
        part.starts_with(|it: char| it.is_ascii_alphanumeric())
            && part.bytes().all(|it| it.is_ascii_alphanumeric() || b"-.".contains(&it))
    };
    let (collection, name) = match parts[..] {
        _ if !parts.iter().all(is_name) => return None,
        ["nodes" | "pods"] | ["namespaces", _, "pods"] => (&parts[..], None),
        ["nodes", name] | ["namespaces", _, "pods", name] => (&parts[..parts.len() - 1], Some(name)),
        _ => return None,
    };
    let is_selector = |pair: &&str| pair.starts_with("labelSelector=") || pair.starts_with("fieldSelector=");
    let query = match name {
        Some(name) => format!("fieldSelector=metadata.name%3D{name}"),
        None => query.split('&').filter(is_selector).collect::<Vec<_>>().join("&"),
    };
    Some(Selection {
        is_pods: collection != ["nodes"],
        name,
        path: format!("/api/v1/{}?{query}", collection.join("/")),
    })
}

fn resources(version: &str) -> Value {
    let resources = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)].map(|(name, kind, namespaced)| {
        json!({"name": name, "singularName": "", "kind": kind, "namespaced": namespaced, "verbs": ["get", "list"]})
    });
    json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": version, "resources": resources})
}

fn status(code: u16, reason: &str, message: &str) -> (u16, Value) {
    let status = json!({
        "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
        "code": code, "reason": reason, "message": message,
    });
    (code, status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_and_pods_are_passed_on() {
        let path = |path, query| select(path, query).map(|selection| selection.path);
        assert_eq!(
            path("/namespaces/n/pods", "limit=1&labelSelector=a%3Db").unwrap(),
            "/api/v1/namespaces/n/pods?labelSelector=a%3Db"
        );
        assert_eq!(
            path("/nodes/a", "fieldSelector=x").unwrap(),
            "/api/v1/nodes?fieldSelector=metadata.name%3Da"
        );
        for other in
            ["/namespaces/n/secrets", "/namespaces/../pods", "/nodes/a/proxy", "/nodes/a%2Cb", "/pods/a", "x"]
        {
            assert_eq!(path(other, ""), None, "{other}");
        }
    }

    #[test]
    fn every_registered_version_is_served() {
        for version in (kube_core::Version { minor: u16::MAX, patch: 0 }).metrics_apis() {
            let version = format!("metrics.k8s.io/{version}");
            assert_eq!(split_version(&format!("/apis/{version}/nodes")), Some((version.as_str(), "/nodes")));
        }
        assert_eq!(split_version("/apis/metrics.k8s.io/v1alpha1/nodes"), None);
    }
}

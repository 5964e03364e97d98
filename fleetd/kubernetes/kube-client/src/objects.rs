//! Kubernetes' objects, reduced to the fields that we read. The fields keep Kubernetes' names.
//!
//! A missing field gets its default, and enumerations are strings, so that objects from later releases can be decoded
//! too. `resourceVersion` and heartbeat times are left out, so two values are equal unless a field that we read has
//! changed.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::Deserialize;
use serde_json::Value;

/// A kind of object.
pub trait Object: PartialEq + Send + Sync + Sized + 'static {
    /// The path of the collection, across all namespaces.
    const PATH: &'static str;

    /// Returns the object's name, labels and other metadata.
    fn metadata(&self) -> &Metadata;

    /// Decodes an object from the API's JSON.
    ///
    /// # Errors
    /// When a field has the wrong type.
    fn decode(value: Value) -> serde_json::Result<Self>;
}

macro_rules! kinds {
    ($($kind:ident at $path:literal,)*) => {$(
        impl Object for $kind {
            const PATH: &'static str = $path;

            fn metadata(&self) -> &Metadata {
                &self.metadata
            }

            fn decode(mut value: Value) -> serde_json::Result<Self> {
                prune(&mut value);
                Self::deserialize(&value)
            }
        }
    )*};
}

kinds! {
    Node at "/api/v1/nodes",
    Service at "/api/v1/services",
    EndpointSlice at "/apis/discovery.k8s.io/v1/endpointslices",
    Pod at "/api/v1/pods",
    PersistentVolume at "/api/v1/persistentvolumes",
    PersistentVolumeClaim at "/api/v1/persistentvolumeclaims",
}

/// An object of any kind, with all its fields. Use it only for small collections.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Untyped {
    pub metadata: Metadata,
    /// All other fields.
    pub fields: Value,
}

impl Object for Untyped {
    const PATH: &'static str = "/";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn decode(mut fields: Value) -> serde_json::Result<Self> {
        prune(&mut fields);
        let metadata = fields.get_mut("metadata").map(Value::take).unwrap_or_default();
        Ok(Self { metadata: Metadata::deserialize(&metadata)?, fields })
    }
}

/// Removes null values, which Go writes for empty lists. Also removes kubectl's `last-applied-configuration`
/// annotation, which holds a copy of the whole object.
fn prune(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|name, field| {
            prune(field);
            !field.is_null() && name != "kubectl.kubernetes.io/last-applied-configuration"
        }),
        Value::Array(items) => items.iter_mut().for_each(prune),
        _ => {}
    }
}

macro_rules! structs {
    ($($(#[$doc:meta])* $name:ident { $($(#[$note:meta])* $field:ident: $type:ty),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$note])* pub $field: $type,)*
        }
    )*};
}

structs! {
    /// An object's metadata. Times are in RFC 3339 and UTC, so they sort as text.
    Metadata {
        name: String,
        namespace: String,
        uid: String,
        labels: BTreeMap<String, String>,
        annotations: BTreeMap<String, String>,
        creation_timestamp: String,
        deletion_timestamp: Option<String>,
        owner_references: Vec<Reference>,
        finalizers: Vec<String>,
    }
    /// A reference to another object, such as an owner or a volume's claim.
    Reference { kind: String, namespace: String, name: String, uid: String, controller: bool }
    /// A condition of an object. `status` is `True`, `False` or `Unknown`.
    Condition { r#type: String, status: String, reason: String, message: String, last_transition_time: String }

    Node { metadata: Metadata, spec: NodeSpec, status: NodeStatus }
    NodeSpec {
        #[serde(rename = "podCIDR")]
        pod_cidr: String,
        unschedulable: bool,
    }
    NodeStatus { addresses: Vec<NodeAddress>, conditions: Vec<Condition>, node_info: NodeInfo }
    NodeAddress { r#type: String, address: String }
    NodeInfo { kubelet_version: String }

    Service { metadata: Metadata, spec: ServiceSpec, status: ServiceStatus }
    ServiceSpec {
        r#type: String,
        /// The cluster IP. It is the string `None` for a headless Service, and empty for an ExternalName.
        #[serde(rename = "clusterIP")]
        cluster_ip: String,
        #[serde(rename = "externalIPs")]
        external_ips: Vec<String>,
        external_name: String,
        selector: BTreeMap<String, String>,
        ports: Vec<ServicePort>,
        session_affinity: String,
        session_affinity_config: SessionAffinityConfig,
        external_traffic_policy: String,
        internal_traffic_policy: String,
        traffic_distribution: String,
        health_check_node_port: u16,
        publish_not_ready_addresses: bool,
        load_balancer_class: Option<String>,
        #[serde(rename = "loadBalancerIP")]
        load_balancer_ip: String,
        load_balancer_source_ranges: Vec<String>,
    }
    /// A port of a Service. `node_port` is 0 if there is no node port. The target is the port of the same name in the
    /// EndpointSlices.
    ServicePort { name: String, protocol: String, port: u16, node_port: u16 }
    SessionAffinityConfig {
        #[serde(rename = "clientIP")]
        client_ip: ClientIpConfig,
    }
    ClientIpConfig { timeout_seconds: u32 }
    ServiceStatus { load_balancer: LoadBalancerStatus }
    LoadBalancerStatus { ingress: Vec<Ingress> }
    Ingress { ip: String, ip_mode: String }

    EndpointSlice { metadata: Metadata, address_type: String, endpoints: Vec<Endpoint>, ports: Vec<EndpointPort> }
    Endpoint {
        addresses: Vec<String>,
        conditions: EndpointConditions,
        hostname: String,
        node_name: String,
        hints: EndpointHints,
    }
    /// Which zones and nodes should prefer an endpoint. Only the names are set.
    EndpointHints { for_zones: Vec<Reference>, for_nodes: Vec<Reference> }
    /// An endpoint's conditions. Read them through the methods of [`Endpoint`], which apply the defaults.
    EndpointConditions { ready: Option<bool>, serving: Option<bool>, terminating: bool }
    /// A port of an EndpointSlice. `port` may be out of range, because the API does not check it. A missing `port` is
    /// 0.
    EndpointPort { name: String, protocol: String, port: i32 }

    Pod { metadata: Metadata, spec: PodSpec, status: PodStatus }
    PodSpec { node_name: String }
    PodStatus {
        phase: String,
        reason: String,
        message: String,
        conditions: Vec<Condition>,
        init_container_statuses: Vec<ContainerStatus>,
        container_statuses: Vec<ContainerStatus>,
    }
    ContainerStatus {
        name: String,
        ready: bool,
        restart_count: u32,
        state: ContainerState,
        last_state: ContainerState,
    }
    /// The state of a container. Both fields are `None` while it runs.
    ContainerState { waiting: Option<StateDetail>, terminated: Option<StateDetail> }
    StateDetail { reason: String, message: String, exit_code: i32 }

    PersistentVolume { metadata: Metadata, spec: VolumeSpec, status: Phase }
    VolumeSpec { claim_ref: Reference, local: LocalVolume, persistent_volume_reclaim_policy: String }
    LocalVolume { path: String }
    Phase { phase: String }

    PersistentVolumeClaim { metadata: Metadata, spec: ClaimSpec }
    ClaimSpec {
        access_modes: Vec<String>,
        resources: ClaimResources,
        storage_class_name: String,
        volume_mode: String,
        volume_name: String,
        selector: Option<Value>,
        data_source_ref: Option<Reference>,
    }
    ClaimResources { requests: BTreeMap<String, String> }
}

impl Metadata {
    /// `namespace/name`, or the name alone for a kind without namespaces.
    #[must_use]
    pub fn key(&self) -> String {
        if self.namespace.is_empty() {
            self.name.clone()
        } else {
            format!("{}/{}", self.namespace, self.name)
        }
    }

    /// Returns the value of a label, or an empty string if it is not set.
    #[must_use]
    pub fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    /// Returns the value of an annotation, or an empty string if it is not set.
    #[must_use]
    pub fn annotation(&self, name: &str) -> &str {
        self.annotations.get(name).map_or("", String::as_str)
    }
}

impl Node {
    /// Whether the condition `Ready` is true.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        is_ready(&self.status.conditions)
    }

    /// Returns the node's first IPv4 `InternalIP`.
    #[must_use]
    pub fn internal_ip(&self) -> Option<Ipv4Addr> {
        let internal = self.status.addresses.iter().filter(|it| it.r#type == "InternalIP");
        internal.map(|it| it.address.parse()).find_map(Result::ok)
    }
}

impl Pod {
    /// Whether the condition `Ready` is true.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        is_ready(&self.status.conditions)
    }
}

fn is_ready(conditions: &[Condition]) -> bool {
    conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
}

impl Service {
    /// Returns the cluster IP. Headless and ExternalName Services have none.
    #[must_use]
    pub fn cluster_ip(&self) -> Option<Ipv4Addr> {
        self.spec.cluster_ip.parse().ok()
    }

    /// Whether this is a LoadBalancer Service that does not request another implementation.
    #[must_use]
    pub fn is_our_load_balancer(&self) -> bool {
        self.spec.r#type == "LoadBalancer" && self.spec.load_balancer_class.is_none()
    }
}

impl EndpointSlice {
    /// Returns the [key](Metadata::key) of the Service that this slice belongs to.
    #[must_use]
    pub fn service_key(&self) -> String {
        format!("{}/{}", self.metadata.namespace, self.metadata.label("kubernetes.io/service-name"))
    }
}

impl Endpoint {
    /// Returns the first address, if it is IPv4. Kubernetes gives further addresses no meaning.
    #[must_use]
    pub fn ip(&self) -> Option<Ipv4Addr> {
        self.addresses.first()?.parse().ok()
    }

    /// Whether the endpoint accepts new connections.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.conditions.ready.unwrap_or(true)
    }

    /// Whether the endpoint passes its readiness probe, even while it terminates.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.conditions.serving.unwrap_or(true)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nulls_and_missing_conditions_have_their_defaults() {
        let slice = json!({"ports": null, "endpoints": [{"addresses": ["10.244.0.2"], "conditions": {}}]});
        let slice = EndpointSlice::decode(slice).unwrap();
        assert!(slice.ports.is_empty() && slice.endpoints[0].is_ready());
        assert_eq!(slice.endpoints[0].ip(), Some(Ipv4Addr::new(10, 244, 0, 2)));
    }

    #[test]
    fn a_heartbeat_is_no_change() {
        let node = |time: &str| {
            let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": time});
            Node::decode(json!({"metadata": {"resourceVersion": time}, "status": {"conditions": [ready]}}))
                .unwrap()
        };
        assert!(node("1").is_ready());
        assert_eq!(node("1"), node("2"));
    }
}

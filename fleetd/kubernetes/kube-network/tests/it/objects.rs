//! Services and their EndpointSlices in JSON, with the defaults that the API server would add.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::rig::Host;

/// A Service with TCP and UDP port 80, whose target is a named port.
#[derive(Clone)]
pub(crate) struct Service {
    name: String,
    pub(crate) spec: Value,
    pub(crate) ingress: Value,
    pub(crate) endpoints: Vec<Value>,
    pub(crate) target_port: u16,
}

pub(crate) fn endpoint(host: &Host, node: &str) -> Value {
    let conditions = json!({"ready": true, "serving": true, "terminating": false});
    json!({"addresses": [host.address], "nodeName": node, "conditions": conditions})
}

impl Service {
    /// Creates a Service whose cluster IP is the `number`th address of 10.96.0.0/16.
    pub(crate) fn new(name: &str, number: u16, endpoints: &[Value]) -> Self {
        let address = Ipv4Addr::from(0x0a60_0000 + u32::from(number));
        let port =
            |name, protocol| json!({"name": name, "protocol": protocol, "port": 80, "targetPort": name});
        let spec = json!({
            "type": "ClusterIP",
            "clusterIP": address,
            "clusterIPs": [address],
            "ipFamilies": ["IPv4"],
            "ports": [port("stream", "TCP"), port("datagram", "UDP")],
            "sessionAffinity": "None",
            "internalTrafficPolicy": "Cluster",
        });
        Self { name: name.into(), spec, ingress: json!([]), endpoints: endpoints.into(), target_port: 8080 }
    }

    pub(crate) fn with_node_port(mut self, port: u16, policy: &str) -> Self {
        (0..2_usize).for_each(|index| self.spec["ports"][index]["nodePort"] = port.into());
        self.with("type", json!("NodePort")).with("externalTrafficPolicy", json!(policy))
    }

    pub(crate) fn with(mut self, field: &str, value: Value) -> Self {
        self.spec[field] = value;
        self
    }

    pub(crate) fn object(&self) -> Value {
        let metadata = json!({"namespace": "default", "name": self.name});
        json!({"metadata": metadata, "spec": self.spec, "status": {"loadBalancer": {"ingress": self.ingress}}})
    }

    pub(crate) fn slice(&self) -> Value {
        let port = |name, protocol| json!({"name": name, "protocol": protocol, "port": self.target_port});
        let labels = json!({"kubernetes.io/service-name": self.name});
        json!({
            "metadata": {"namespace": "default", "name": self.name, "labels": labels},
            "addressType": "IPv4",
            "ports": [port("datagram", "UDP"), port("stream", "TCP")],
            "endpoints": self.endpoints,
        })
    }
}

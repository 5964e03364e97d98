//! Generates random clusters as API JSON, and works out which connections Kubernetes' documentation allows in them.
//!
//! This model shares no code with the compiler. The tests of `kube-network` compare the model with real packets too.

use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

/// The ports that random policies use, singly or as the bounds of ranges.
pub(crate) const PORTS: [u16; 3] = [8080, 8081, 8082];
pub(crate) const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
const NAMESPACES: [&str; 2] = ["default", "other"];
const KEYS: [&str; 2] = ["app", "tier"];
const VALUES: [&str; 2] = ["x", ""];
const PORT_NAMES: [&str; 2] = ["web", "admin"];

#[derive(Default)]
pub(crate) struct World {
    pub(crate) namespaces: Vec<Value>,
    pub(crate) pods: Vec<Value>,
    pub(crate) policies: Vec<Value>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Connection {
    pub(crate) from: Ipv4Addr,
    pub(crate) to: Ipv4Addr,
    pub(crate) protocol: &'static str,
    pub(crate) port: u16,
}

impl World {
    pub(crate) fn random(seed: u64, pods: &[Ipv4Addr], outside: Ipv4Addr) -> Self {
        let mut random =
            Generator { rng: StdRng::seed_from_u64(seed), addresses: [pods, &[outside]].concat() };
        Self {
            namespaces: NAMESPACES
                .map(|name| json!({"metadata": {"name": name, "labels": random.labels()}}))
                .into(),
            pods: pods.iter().map(|address| random.pod(*address)).collect(),
            policies: (0..=seed % 6).map(|number| random.policy(number)).collect(),
        }
    }

    pub(crate) fn allows(&self, connection: Connection) -> bool {
        let Connection { from, to, .. } = connection;
        from == to
            || self.side_allows(connection, from, to, ["Egress", "egress", "to"])
                && self.side_allows(connection, to, from, ["Ingress", "ingress", "from"])
    }

    fn side_allows(
        &self,
        connection: Connection,
        own: Ipv4Addr,
        other: Ipv4Addr,
        [kind, rules, peers]: [&str; 3],
    ) -> bool {
        let Some(pod) = self.pod_at(own) else { return true };
        let mut is_isolated = false;
        for policy in self.policies.iter().filter(|policy| namespace(policy) == namespace(pod)) {
            let spec = &policy["spec"];
            if !selects(&spec["podSelector"], pod) || !list(&spec["policyTypes"]).contains(&json!(kind)) {
                continue;
            }
            is_isolated = true;
            for rule in list(&spec[rules]) {
                let peers = list(&rule[peers]);
                let ports = list(&rule["ports"]);
                let has_peer = peers.is_empty() || peers.iter().any(|peer| self.is_peer(policy, peer, other));
                let has_port = ports.is_empty() || ports.iter().any(|port| self.is_port(port, connection));
                if has_peer && has_port {
                    return true;
                }
            }
        }
        !is_isolated
    }

    fn pod_at(&self, address: Ipv4Addr) -> Option<&Value> {
        let address = address.to_string();
        self.pods.iter().find(|pod| pod["status"]["podIP"] == address)
    }

    fn is_peer(&self, policy: &Value, peer: &Value, address: Ipv4Addr) -> bool {
        if let Some(block) = peer.get("ipBlock") {
            return is_in(address, &block["cidr"])
                && !list(&block["except"]).iter().any(|it| is_in(address, it));
        }
        let Some(pod) = self.pod_at(address) else { return false };
        let home = self.namespaces.iter().find(|it| it["metadata"]["name"] == *namespace(pod)).unwrap();
        let has_namespace = match peer.get("namespaceSelector") {
            Some(selector) => selects(selector, home),
            None => namespace(pod) == namespace(policy),
        };
        has_namespace && selects(&peer["podSelector"], pod)
    }

    fn is_port(&self, port: &Value, connection: Connection) -> bool {
        match &port["port"] {
            _ if port["protocol"] != connection.protocol => false,
            Value::Null => true,
            Value::String(name) => {
                let declared =
                    json!({"name": name, "protocol": connection.protocol, "containerPort": connection.port});
                self.pod_at(connection.to)
                    .is_some_and(|pod| list(&pod["spec"]["containers"][0]["ports"]).contains(&declared))
            }
            first => (first.as_u64()..=port.get("endPort").unwrap_or(first).as_u64())
                .contains(&Some(connection.port.into())),
        }
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn namespace(object: &Value) -> &Value {
    &object["metadata"]["namespace"]
}

fn selects(selector: &Value, object: &Value) -> bool {
    let labels = &object["metadata"]["labels"];
    let holds = |expression: &Value| {
        let value = &labels[expression["key"].as_str().unwrap()];
        match expression["operator"].as_str().unwrap() {
            "In" => list(&expression["values"]).contains(value),
            "NotIn" => !list(&expression["values"]).contains(value),
            "Exists" => !value.is_null(),
            _ => value.is_null(),
        }
    };
    selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
        && list(&selector["matchExpressions"]).iter().all(holds)
}

fn is_in(address: Ipv4Addr, cidr: &Value) -> bool {
    let (base, prefix) = cidr.as_str().unwrap().split_once('/').unwrap();
    let common_bits = |base: Ipv4Addr| (base.to_bits() ^ address.to_bits()).leading_zeros();
    base.parse().is_ok_and(|base| common_bits(base) >= prefix.parse().unwrap())
}

struct Generator {
    rng: StdRng,
    addresses: Vec<Ipv4Addr>,
}

impl Generator {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn up_to(&mut self, most: usize, item: impl Fn(&mut Self) -> Value) -> Value {
        (0..self.rng.random_range(0..=most)).map(|_| item(self)).collect()
    }

    fn labels(&mut self) -> Value {
        (0..self.rng.random_range(0..3)).map(|_| (self.pick(&KEYS), self.pick(&VALUES))).collect()
    }

    fn pod(&mut self, address: Ipv4Addr) -> Value {
        let ports = PORT_NAMES.map(|name| json!({"name": name, "protocol": self.pick(&PROTOCOLS), "containerPort": self.pick(&PORTS)}));
        json!({
            "metadata": {"name": address, "uid": address, "namespace": self.pick(&NAMESPACES), "labels": self.labels()},
            "spec": {"containers": [{"ports": ports}]},
            "status": {"podIP": address},
        })
    }

    fn policy(&mut self, number: u64) -> Value {
        let rule = |peers: &'static str| move |random: &mut Self| json!({peers: random.up_to(2, Self::peer), "ports": random.up_to(2, Self::port)});
        let spec = json!({
            "podSelector": self.selector(),
            "policyTypes": self.pick(&[&["Ingress"][..], &["Egress"], &["Ingress", "Egress"]]),
            "ingress": self.up_to(3, rule("from")),
            "egress": self.up_to(3, rule("to")),
        });
        json!({"metadata": {"name": format!("p{number}"), "namespace": self.pick(&NAMESPACES)}, "spec": spec})
    }

    fn selector(&mut self) -> Value {
        match self.rng.random_range(0..4) {
            0 => json!({}),
            1 => json!({"matchLabels": self.labels()}),
            2 => json!({"matchExpressions": self.up_to(2, Self::expression)}),
            _ => json!({"matchLabels": self.labels(), "matchExpressions": [self.expression()]}),
        }
    }

    fn expression(&mut self) -> Value {
        let operator = self.pick(&["In", "NotIn", "Exists", "DoesNotExist"]);
        json!({"key": self.pick(&KEYS), "operator": operator, "values": [self.pick(&VALUES), self.pick(&VALUES)]})
    }

    fn peer(&mut self) -> Value {
        match self.rng.random_range(0..9) {
            0 | 1 => json!({"podSelector": self.selector()}),
            2 => json!({"namespaceSelector": self.selector()}),
            3 | 4 => json!({"podSelector": self.selector(), "namespaceSelector": self.selector()}),
            5 => json!({"ipBlock": {"cidr": "::/0"}}),
            _ => {
                let except = self.up_to(3, |random| random.cidr(&[24, 31, 32]));
                json!({"ipBlock": {"cidr": self.cidr(&[0, 16, 24, 32]), "except": except}})
            }
        }
    }

    fn cidr(&mut self, prefixes: &[u8]) -> Value {
        format!("{}/{}", self.pick(&self.addresses.clone()), self.pick(prefixes)).into()
    }

    fn port(&mut self) -> Value {
        let protocol = self.pick(&PROTOCOLS);
        let number = self.pick(&PORTS);
        match self.rng.random_range(0..4) {
            0 => json!({"protocol": protocol}),
            1 => json!({"protocol": protocol, "port": number}),
            2 => json!({"protocol": protocol, "port": number, "endPort": number + self.pick(&[1, 200])}),
            _ => json!({"protocol": protocol, "port": self.pick(&PORT_NAMES)}),
        }
    }
}

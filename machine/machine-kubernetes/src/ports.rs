//! Collects the ports of LoadBalancer and NodePort Services, so that a local machine's companion process can open them
//! on this workstation.
//!
//! Every node serves all these ports, but a workstation port can be opened only once. One companion per cluster
//! therefore holds a lock and opens them all. It releases the lock when its machine stops or its API server hangs.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use kube_client::Client;
use kube_client::objects::{Object as _, Service};
use machine_core::driver::{Cancel, DriverError, Protocol};
use machine_core::published::{Bindings, MachinePort};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::{Directory, Result, block_on};

const LOCK: &str = "ports.lock";
const RETRY_DELAY: Duration = Duration::from_secs(1);
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The number of consecutive unanswered pings after which the API server counts as hung. A few misses are tolerated
/// because Services keep working while an API server restarts.
const MISSED_PINGS: u32 = 3;

/// Keeps `ports` up to date with the Services, as long as this machine is responsible for forwarding their ports. Never
/// returns.
///
/// `server` is the machine's own API server.
pub async fn follow(directory: &Directory, server: SocketAddr, ports: &watch::Sender<Bindings>) {
    loop {
        let lock = File::create(directory.path().join(LOCK)).ok().filter(|file| file.try_lock().is_ok());
        if let Some(_lock) = lock
            && let Ok(client) = directory.client(server)
        {
            serve(&client, ports).await;
            if !ports.send_replace(Bindings::new()).is_empty() {
                // The ports must be closed before the next companion opens them.
                sleep(RETRY_DELAY).await;
            }
        }
        sleep(RETRY_DELAY * 2).await;
    }
}

/// Returns the ports that the Services have now.
pub fn published(client: &Client) -> Result<Bindings> {
    block_on(&Cancel::default(), async {
        let services = client.list::<Service>(Service::PATH).await;
        let services =
            services.map_err(|error| DriverError::failed("could not list the Services").source(error))?;
        Ok(bindings(&mut services.iter()))
    })
}

async fn serve(client: &Client, ports: &watch::Sender<Bindings>) {
    let pinging = client.clone().with_timeout(PING_INTERVAL);
    // Unlike `/readyz`, this needs no quorum.
    let answers = async || pinging.text("/livez/ping").await.is_ok();
    if !answers().await {
        return;
    }
    let (mut services, watching) = client.cache::<Service>(Service::PATH);
    let publishing = async {
        while services.changed().await.is_ok() {
            let new = bindings(&mut services.borrow().iter());
            ports.send_if_modified(|old| std::mem::replace(old, new) != *old);
        }
    };
    let alive = async {
        let mut missed = 0;
        while missed < MISSED_PINGS {
            sleep(PING_INTERVAL).await;
            missed = if answers().await { 0 } else { missed + 1 };
        }
    };
    tokio::select! {
        () = watching => {}
        () = publishing => {}
        () = alive => {}
    }
}

fn bindings(services: &mut dyn Iterator<Item = &Service>) -> Bindings {
    let mut all = Bindings::new();
    for service in services {
        let has_address = service.is_our_load_balancer() && !service.status.load_balancer.ingress.is_empty();
        for port in &service.spec.ports {
            let protocol = match port.protocol.as_str() {
                "TCP" | "" => Protocol::Tcp,
                "UDP" => Protocol::Udp,
                _ => continue,
            };
            // With the `Local` policy, forward to the cluster IP. This node may have none of the Service's pods, but
            // the cluster IP reaches a pod from any node.
            let is_local = service.spec.external_traffic_policy == "Local" && protocol == Protocol::Tcp;
            let (port, only_at) = match service.spec.r#type.as_str() {
                "LoadBalancer" if has_address && is_local => (port.port, service.cluster_ip()),
                "LoadBalancer" if has_address => (port.port, None),
                "NodePort" if port.node_port != 0 => (port.node_port, None),
                _ => continue,
            };
            let binding = (MachinePort { protocol, port }, only_at.map(IpAddr::V4));
            all.entry(binding).or_insert_with(|| format!("service/{}", service.metadata.key()));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn load_balancers_with_an_address_and_node_ports_are_opened() {
        let service = |name: &str, kind: &str, port: u16, policy: &str, addresses: usize| {
            let ports = json!([{"protocol": "TCP", "port": port, "nodePort": 30000 + port}]);
            let spec = json!({"type": kind, "clusterIP": "10.96.0.7", "externalTrafficPolicy": policy, "ports": ports});
            let status = json!({"loadBalancer": {"ingress": vec![json!({"ip": "10.66.0.10"}); addresses]}});
            Service::decode(
                json!({"metadata": {"namespace": "n", "name": name}, "spec": spec, "status": status}),
            )
            .unwrap()
        };
        let services = [
            service("web", "LoadBalancer", 80, "Cluster", 1),
            service("local", "LoadBalancer", 81, "Local", 1),
            service("pending", "LoadBalancer", 82, "Cluster", 0),
            service("node", "NodePort", 83, "Cluster", 0),
            service("inner", "ClusterIP", 84, "", 0),
        ];
        let all = bindings(&mut services.iter());
        let shown: Vec<_> = all.iter().map(|((port, at), name)| format!("{port} {at:?} {name}")).collect();
        assert_eq!(
            shown,
            [
                "80/tcp None service/n/web",
                "81/tcp Some(10.96.0.7) service/n/local",
                "30083/tcp None service/n/node"
            ]
        );
    }
}

//! Starts kubed's background tasks, which are the forwarder, the network, DNS and the add-ons. They share their
//! watches.

use std::sync::Arc;

use anyhow::Result;
use kube_client::{BoxFuture, Caches};
use kube_core::layout::private;
use kube_core::{Settings, service};
use tokio::sync::watch;

use crate::claims::Claims;
use crate::forwarder::Forwarder;
use crate::member::Member;
use crate::nodes::Nodes;
use crate::store::Store;
use crate::{certificates, peer};

/// Returns this node's tasks for the caller to spawn. They run forever. Only the network task reacts to a change of the
/// settings.
pub(crate) async fn start(
    member: &Member,
    settings: &Settings,
    forwarder: &Arc<Forwarder>,
    store: watch::Receiver<Store>,
) -> Result<Vec<BoxFuture<'static, ()>>> {
    let url = service::forwarder_url();
    let client = certificates::client(&url, if member.is_manager { "admin" } else { "kubed" })?;
    let (caches, watching) = Caches::new(&client);
    let mut clients = vec![
        watching,
        crate::network::start(member, settings, caches.clone(), client.clone())?,
        kube_dns::run(caches.clone(), settings, member.node.address),
        kube_addons::run_node(
            client.clone(),
            certificates::client(&url, "kubelet")?,
            member.node.name.clone(),
        ),
    ];
    let mut tasks = vec![forwarder.clone().listen().await?, crate::images::listen(member.node.address)?];
    if member.is_manager {
        tasks.push(peer::server::listen(store.clone()).await?);
        let claims = Claims { client: client.clone(), nodes: caches.nodes.clone(), store: store.clone() };
        clients.push(Box::pin(claims.run()));
        let nodes = Nodes {
            client: client.clone(),
            cache: caches.nodes.clone(),
            store,
            forwarder: forwarder.clone(),
        };
        let files = kube_addons::Files {
            ca: private("ca.crt").into(),
            admin: certificates::path("admin").into(),
            serving: certificates::path("server").into(),
            front_proxy_ca: private("front-proxy-ca.crt").into(),
        };
        clients.push(Box::pin(nodes.run()));
        clients.push(kube_addons::run_manager(client, caches, settings, files));
    }
    for task in clients {
        let mut ready = forwarder.ready.subscribe();
        tasks.push(Box::pin(async move {
            let _ = ready.wait_for(|ready| *ready).await;
            task.await;
        }));
    }
    Ok(tasks)
}

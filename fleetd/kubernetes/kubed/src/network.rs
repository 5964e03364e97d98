//! The task that runs the node's network. The task restarts when encryption is turned on or off. Its other settings
//! cannot change.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use kube_client::{BoxFuture, Caches, Client};
use kube_core::{Network, Range, Settings, service};
use kube_network::Agent;

use crate::member::Member;
use crate::{certificates, files};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Prepares the engine for pods, and returns the task.
pub(crate) fn start(
    member: &Member,
    settings: &Settings,
    caches: Caches,
    client: Client,
) -> Result<BoxFuture<'static, ()>> {
    let subnet =
        |range: Range| range.to_string().parse().map_err(|_| anyhow!("{range} is not a valid subnet"));
    let network = kube_network::Settings {
        node_name: member.node.name.clone(),
        node_address: member.node.address,
        pods: subnet(settings.pod_range)?,
        services: subnet(settings.service_range)?,
        dns_port: kube_dns::PORT,
        cni: settings.network == Network::Cni,
        always_tunnel: settings.always_tunnel,
    };
    let exec_root = Path::new(service::CRI_SOCKET).parent().expect("it is in the exec root");
    let mut agent = Agent::new(network, exec_root, settings.dns_address());
    agent.encrypt = settings.is_encrypted();
    agent.prepare()?;
    let kubelet = certificates::client(&service::forwarder_url(), "kubelet")?;
    Ok(Box::pin(async move {
        loop {
            tokio::select! {
                () = agent.clone().run(caches.clone(), client.clone(), kubelet.clone()) => return,
                () = encryption_becomes(!agent.encrypt) => agent.encrypt = !agent.encrypt,
            }
            tracing::info!(encrypt = agent.encrypt, "encryption between nodes changes");
            if let Err(error) = agent.prepare() {
                tracing::warn!(error = %format!("{:#}", anyhow!(error)), "new pods get the former MTU");
            }
        }
    }))
}

/// Waits until the stored encryption setting equals `awaited`. Read errors are ignored here, because the daemon's
/// passes report them.
async fn encryption_becomes(awaited: bool) {
    while !matches!(files::load_cluster(), Ok(Some(cluster)) if cluster.settings.is_encrypted() == awaited) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

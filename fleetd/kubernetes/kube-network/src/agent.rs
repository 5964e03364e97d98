//! Runs all parts of a node's network on behalf of kubed.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use engine_net::dual_stack::pods::gate::Gate;
use engine_net::dual_stack::pods::{encryption, peers};
use kube_client::{BoxFuture, Caches, Client};

use crate::kernel::Kernel;
use crate::report::Report;
use crate::{Error, Settings, policies};

/// A node's network agent. It manages routes and Services, and the parts that need an API client: NetworkPolicy,
/// encryption and the node's report.
#[derive(Debug, Clone)]
pub struct Agent {
    pub(crate) settings: Settings,
    pub(crate) exec_root: PathBuf,
    pub(crate) dns_service: Ipv4Addr,
    /// Whether pods' packets to other nodes go through WireGuard. It has no meaning with CNI plugins.
    pub encrypt: bool,
}

impl Agent {
    /// Creates an agent for the engine with this exec root. `dns_service` is the address at which pods query cluster
    /// DNS.
    #[must_use]
    pub fn new(settings: Settings, exec_root: &Path, dns_service: Ipv4Addr) -> Self {
        Self { settings, exec_root: exec_root.to_owned(), dns_service, encrypt: false }
    }

    /// Tells the engine how to connect pods. Call this after every boot, before kubelet starts. From then on, unless
    /// CNI plugins connect the pods, each new pod waits until [`Self::run`] has applied its network policies.
    pub fn prepare(&self) -> Result<(), Error> {
        let overhead = if self.encrypt { encryption::OVERHEAD } else { peers::OVERHEAD };
        let mut engine = crate::engine_settings(&self.settings, overhead)?;
        engine.gated = !self.settings.cni;
        engine.write(&self.exec_root).map_err(Error::Engine)
    }

    /// Keeps the kernel in line with the API until the future is dropped. `client` reads objects, and `kubelet`
    /// annotates the Node.
    pub fn run(self, caches: Caches, client: Client, kubelet: Client) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let report = Report::default();
            let mut kernel = Kernel::new(self.settings.clone(), report.clone());
            kernel.encrypt = self.encrypt && !self.settings.cni;
            kernel.gate = Some(Gate::new(&self.exec_root));
            let policies = async {
                if !self.settings.cni {
                    policies::run(&self, &client, caches.nodes.clone(), &report).await;
                }
            };
            tokio::join!(
                crate::follow(kernel, caches.clone()),
                policies,
                report.publish(&kubelet, &self.settings.node_name, caches.nodes.clone()),
            );
        })
    }
}

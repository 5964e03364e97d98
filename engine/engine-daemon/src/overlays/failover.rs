//! Pings the machines that host backends, and removes the backends of unresponsive machines from load balancers and
//! DNS.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use engine_node_api::NetworkErrors;
use tokio::runtime::Handle;

use super::{Kernel, lock};
use crate::Daemon;

/// The pause between two rounds of pings.
const PAUSE: Duration = Duration::from_millis(250);

impl Daemon {
    /// Monitors backends until the process exits. Sleeps while no service spans several machines.
    ///
    /// This has its own thread, so that a round wakes one thread once. A task would also wake the runtime's workers.
    pub(crate) fn watch_backends(self: Arc<Self>) -> io::Result<()> {
        let runtime = Handle::current();
        let watch = move || {
            let _context = runtime.enter();
            let mut changes = self.networks.overlays.applied.subscribe();
            loop {
                let is_in_swarm = changes.borrow_and_update().is_some();
                // A round that panics must not end the monitoring.
                if is_in_swarm && catch_unwind(AssertUnwindSafe(|| self.probe_backends())).unwrap_or(true) {
                    thread::sleep(PAUSE);
                } else if runtime.block_on(changes.changed()).is_err() {
                    return;
                }
            }
        };
        thread::Builder::new().name("backends".into()).spawn(watch).map(drop)
    }

    /// Runs one round of pings, and returns whether another round is needed. Blocking.
    fn probe_backends(&self) -> bool {
        let kernel = &mut *lock(&self.networks.overlays.kernel);
        let answers: Vec<_> = kernel.open.values().flat_map(|overlay| overlay.answers()).collect();
        let changed = kernel.reachability.judge(&answers);
        for machine in &changed {
            if kernel.reachability.is_silent(machine) {
                tracing::warn!(%machine, "a node does not answer; other nodes' tasks get its connections");
            } else {
                tracing::info!(%machine, "a node answers again");
            }
        }
        if !changed.is_empty() || kernel.is_unbalanced {
            kernel.is_unbalanced = !self.rebalance(kernel);
        }
        let Kernel { open, reachability, .. } = &mut *kernel;
        reachability.ping(&mut |network, address, machine| {
            let Some(overlay) = open.get_mut(network) else { return false };
            let sent = overlay.ping(address, machine);
            sent.inspect_err(|error| tracing::debug!(%machine, %error, "could not ping a node")).is_ok()
        });
        !kernel.reachability.is_idle()
    }

    /// Applies a change in reachability to the overlays. Returns whether all of them were updated.
    fn rebalance(&self, kernel: &mut Kernel) -> bool {
        let applied = self.networks.overlays.applied().unwrap_or_default();
        let mut is_complete = true;
        for (id, network) in &applied.networks.networks {
            if !kernel.open.contains_key(id) {
                continue;
            }
            if let Err(error) = self.set_up_swarm_network(kernel, id, network, &mut NetworkErrors::new()) {
                tracing::debug!(%id, %error, "could not change the backends");
                is_complete = false;
                continue;
            }
            let silent = network.endpoints.iter().filter(|it| kernel.reachability.is_silent(&it.host));
            let silent: BTreeSet<_> = silent.map(|it| std::net::IpAddr::V4(it.address)).collect();
            if let Some(overlay) = kernel.open.get(id)
                && !silent.is_empty()
                && let Err(error) = overlay.release_waiting_clients(&silent)
            {
                tracing::debug!(%id, %error, "waiting clients keep their backends");
            }
        }
        is_complete
    }
}

//! The companion's task that opens the ports of Kubernetes' Services. On a machine without Kubernetes, the task stays
//! idle.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use machine_core::driver::Forward;
use machine_core::files;
use machine_core::published::Bindings;
use machine_kubernetes::{API_PORT, Directory};
use tokio::sync::watch::{Receiver, Sender};

/// The API server of the companion's machine.
#[derive(Clone, PartialEq)]
pub(super) struct ApiServer {
    cluster: PathBuf,
    address: SocketAddr,
}

impl ApiServer {
    /// Returns the machine's API server, or `None` if the machine does not run Kubernetes. `cluster` is the directory
    /// of the machine's cluster.
    pub(super) fn of(cluster: PathBuf, forwards: &[Forward]) -> Option<Self> {
        let forward = forwards.iter().find(|it| it.guest_port == API_PORT && it.host_port != 0)?;
        Path::new(files::KUBERNETES).exists().then(|| Self { cluster, address: super::here(forward) })
    }
}

/// Watches the Kubernetes Services, and sends the ports that should be open to `ports`. Returns when the sender of
/// `server` is dropped.
pub(super) async fn follow(
    is_wanted: bool,
    mut server: Receiver<Option<ApiServer>>,
    ports: Sender<Bindings>,
) {
    loop {
        let current = server.borrow_and_update().clone();
        let following = async {
            if !is_wanted {
                return std::future::pending().await;
            }
            let Some(ApiServer { cluster, address }) = current else { return std::future::pending().await };
            machine_kubernetes::ports::follow(&Directory::of(&cluster), address, &ports).await;
        };
        tokio::select! {
            () = following => {}
            changed = server.changed() => if changed.is_err() {
                return;
            },
        }
        ports.send_replace(Bindings::new());
    }
}

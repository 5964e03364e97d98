//! Brings the images that are in no registry to the machines that need them. `swarm_core::images` decides.
//!
//! | module | runs on | job |
//! | --- | --- | --- |
//! | `request` | any node | asks a manager for a task's image, and then looks in the backups |
//! | `provide` | a manager | finds an image, and copies it to the machine that asked |
//! | `upkeep` | the leader | keeps two copies of each image, and removes unused images |
//!
//! Managers make every copy, through their tunnels to the engines. So a worker can neither list nor read another
//! machine's images, and `image-copy` checks whatever a worker sends. The tests are `images::` in `tests/swarm-tests`.

mod provide;
mod request;
mod upkeep;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use engine_client::Client;
use image_copy::CopyError;
use net_transport::Remote;

use super::{Node, Result};

/// The path at which a manager copies an image to the caller.
const PROVIDE_PATH: &str = "/swarm-node/images";
/// The time limit of a short call to an engine.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(20);
const LONGEST_ANSWER: usize = 16 << 20;
/// How many engines are asked at a time.
const PARALLEL_CALLS: usize = 16;

impl Node {
    /// Returns a client for a node's engine. Only a manager reaches another node's.
    fn engine_of(self: &Arc<Self>, machine: &str) -> Client {
        let node = Arc::clone(self);
        let machine = machine.to_owned();
        let remote = Remote::new(1, move || {
            let node = Arc::clone(&node);
            let machine = machine.clone();
            Box::pin(async move {
                node.connect_engine(&machine).await.map_err(|error| io::Error::other(format!("{error:#}")))
            })
        });
        Client::new(remote, ENGINE_TIMEOUT, LONGEST_ANSWER)
    }

    /// Copies an image from the first of the machines `from` that delivers it, and gives it these tags.
    async fn copy_image(
        self: &Arc<Self>,
        id: &str,
        from: &[String],
        to: &str,
        tags: &[String],
    ) -> Result<()> {
        let receiver = self.engine_of(to);
        let mut outcome = Err(anyhow!(CopyError::Missing));
        for sender in from {
            let copied = Box::pin(image_copy::copy(&self.engine_of(sender), &receiver, id)).await;
            outcome = copied.with_context(|| format!("could not copy it from {}", self.hostname_of(sender)));
            if outcome.is_ok() {
                tracing::info!(image = id, from = %sender, to, "image copied");
                break;
            }
        }
        outcome?;
        for tag in tags {
            image_copy::tag(&receiver, id, tag)
                .await
                .with_context(|| format!("could not tag it as {tag}"))?;
        }
        Ok(())
    }

    fn hostname_of(&self, machine: &str) -> String {
        let hostname =
            self.control.last_seen(|state| Some(state.presence(machine)?.description.hostname.clone()));
        hostname.unwrap_or_else(|| machine.to_owned())
    }
}

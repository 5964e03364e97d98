//! Gets the image of one of this machine's tasks: from another machine, or else from the backups.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use http::{Method, StatusCode};
use net_transport::body::{self, Lines};
use swarm_agent::ImageProvider;
use swarm_core::images::Need;
use tokio::time::timeout;

use super::PROVIDE_PATH;
use super::provide::{Answer, HEARTBEAT_INTERVAL};
use crate::api::peer::PeerRequest;
use crate::swarm::{Node, Result};

/// After how many missing heartbeats the next manager is asked.
const MISSED_HEARTBEATS: u32 = 6;
const LONGEST_LINE: usize = 64 << 10;

impl Node {
    /// Returns the agent's source of missing images.
    pub(in crate::swarm) fn image_provider(self: &Arc<Self>) -> ImageProvider {
        let node = Arc::clone(self);
        Arc::new(move |need| {
            let node = Arc::clone(&node);
            Box::pin(async move { node.obtain_image(&need).await.map_err(|error| format!("{error:#}")) })
        })
    }

    async fn obtain_image(self: &Arc<Self>, need: &Need) -> Result<Option<String>> {
        let copied = if self.is_manager() {
            self.provide_image(self.machine(), need).await
        } else {
            self.request_image(need).await
        };
        // Only an rmachine cluster has backups.
        if matches!(copied, Ok(Some(_))) || self.membership.setup.standalone {
            return copied;
        }
        match Box::pin(self.load_image(need)).await {
            Ok(None) => copied,
            Ok(loaded) => Ok(loaded),
            Err(error) => copied.and(Err(error.context("no machine has it, and the backups cannot be read"))),
        }
    }

    /// Asks the managers in turn, until one has copied the image or has found that no machine has it.
    async fn request_image(self: &Arc<Self>, need: &Need) -> Result<Option<String>> {
        let mut managers = self.membership.managers.borrow().clone();
        if managers.is_empty() {
            managers = self.membership.read_managers().await?;
        }
        let mut outcome = Err(anyhow!("no manager is known"));
        for address in managers.into_values() {
            let answer = self.request_from(&address.to_string(), need).await;
            outcome = answer.with_context(|| format!("the manager at {address}"));
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn request_from(self: &Arc<Self>, address: &str, need: &Need) -> Result<Option<String>> {
        let limit = HEARTBEAT_INTERVAL * MISSED_HEARTBEATS;
        let identity = self.membership.api.identity().context("this node has no certificate")?;
        let body = swarm_store::encode(need).into();
        let request = PeerRequest { method: Method::POST, body, ..PeerRequest::get(address, PROVIDE_PATH) };
        let (head, content) = request.open(identity).await?.into_parts();
        if head.status == StatusCode::FORBIDDEN {
            // A manager up to 0.5.0 copies no images. Its pins only signal a change, and tasks run what has the name.
            return Ok(image_copy::inspect(&self.engine_of(self.machine()), &need.name)
                .await?
                .map(|image| image.id));
        }
        if !head.status.is_success() {
            let text = timeout(limit, body::read(content, LONGEST_LINE)).await??;
            let reply = serde_json::from_slice::<fleet_api::ErrorReply>(&text);
            bail!(reply.map_or(head.status.to_string(), |reply| reply.error.message));
        }
        let mut lines = Lines::new(content, LONGEST_LINE);
        while let Some(line) = timeout(limit, lines.next()).await.context("it no longer answers")?? {
            if !line.trim_ascii().is_empty() {
                return serde_json::from_slice::<Answer>(&line)?.map_err(anyhow::Error::msg);
            }
        }
        bail!("it has stopped the copy")
    }
}

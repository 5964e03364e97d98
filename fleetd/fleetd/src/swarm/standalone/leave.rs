//! `docker swarm leave`. A manager gives up its vote first, so that the others keep their quorum.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use http::Method;

use super::follow::HANDOVER;
use super::{Daemon, Running};
use crate::swarm::error::status;
use crate::swarm::socket::Phase;
use crate::swarm::{PEER_PATH, Result, tasks};

/// A node can leave a swarm that it does not reach.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);

impl Daemon {
    pub(super) async fn leave(&self, slot: &mut Option<Running>, force: bool) -> Result<()> {
        ensure!(
            !matches!(self.directories.load(), Ok(None)),
            status(503, "This node is not part of a swarm")
        );
        if !force && let Some(objection) = objection(slot.as_ref()) {
            return Err(status(503, format!("{objection} Use `--force` to ignore this message.")));
        }
        if let Some(running) = slot {
            running.session.agents.shutdown().await;
            crate::sign_off::stop_units(&running.config).await;
        }
        // Before the managers hear of it and start replacements.
        tasks::remove_tasks(&self.directories.run.join("engine.sock")).await;
        if let Some(running) = slot {
            let path = format!("{PEER_PATH}leave");
            let notice = running.node.membership.call_manager(Method::POST, &path, Bytes::new());
            if matches!(tokio::time::timeout(NOTICE_TIMEOUT, notice).await, Ok(Ok(_)))
                && running.kvd.is_some()
            {
                tokio::time::sleep(HANDOVER).await;
            }
        }
        self.erase(slot).await
    }

    pub(super) async fn erase(&self, slot: &mut Option<Running>) -> Result<()> {
        self.stop(slot).await;
        self.directories.erase()?;
        self.phase.send_replace(Phase::Inactive);
        Ok(())
    }
}

fn objection(running: Option<&Running>) -> Option<String> {
    let Some(Running { node, .. }) = running else {
        return Some(
            "Swarm is encrypted and locked, or cannot start. Leaving erases this node's copy of its state."
                .into(),
        );
    };
    let consequence = match node.membership.managers.borrow().len() {
        1 => "Removing the last manager erases all current state of the swarm.",
        _ => "Demote it first, with `docker node demote`.",
    };
    node.is_manager().then(|| {
        format!("You are attempting to leave the swarm on a node that is participating as a manager. {consequence}")
    })
}

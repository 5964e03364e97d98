//! What `docker swarm leave` does on any node before its files are erased. A manager gives up its vote, so that the
//! others keep their quorum.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use tokio::time::{sleep, timeout};

use super::duties::RETRY_DELAY;
use super::error::status;
use super::{HANDOVER, Node, PEER_PATH, Result, tasks};
use crate::config::Config;
use crate::session::Session;

/// A node can leave a swarm that it does not reach.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Stops units and tasks, then notifies a manager. A node that is locked or broken has no session.
pub(super) async fn withdraw(
    running: Option<(&mut Session, &Config)>,
    directory: &Path,
    force: bool,
) -> Result<()> {
    let node = running.as_ref().and_then(|(session, _)| session.node.clone());
    if !force && let Some(objection) = objection(node.as_deref()) {
        return Err(status(503, format!("{objection} Use `--force` to ignore this message.")));
    }
    if let Some((session, config)) = running {
        session.agents.shutdown().await;
        crate::sign_off::stop_units(config).await;
    }
    // Before the managers hear of it and start replacements.
    if let Some(node) = &node {
        node.stop_tasks().await;
    }
    tasks::remove_tasks(&directory.join("engine.sock")).await;
    if let Some(node) = node {
        // After a timeout the removal may be under way.
        let may_be_removed = timeout(NOTICE_TIMEOUT, notify(&node)).await.unwrap_or(true);
        if may_be_removed && node.is_manager() {
            sleep(HANDOVER).await;
        }
    }
    Ok(())
}

/// Whether another manager has removed this node. A manager tries again while the swarm has a quorum to lose: one that
/// has just joined may not be in the list as last read, and the store refuses the removal until that one is in step.
async fn notify(node: &Node) -> bool {
    let (membership, path) = (&node.membership, format!("{PEER_PATH}leave"));
    loop {
        let has_quorum_with_others = node.is_manager()
            && matches!(
                timeout(QUORUM_TIMEOUT, membership.read_managers()).await,
                Ok(Ok(managers)) if managers.keys().any(|manager| manager != node.machine())
            );
        match membership.call_manager(Method::POST, &path, Bytes::new()).await {
            Ok(_) => return true,
            Err(_) if !has_quorum_with_others => return false,
            Err(error) => tracing::info!(error = %format!("{error:#}"), "could not hand over; trying again"),
        }
        sleep(RETRY_DELAY).await;
    }
}

fn objection(node: Option<&Node>) -> Option<String> {
    let Some(node) = node else {
        return Some(
            "Swarm is encrypted and locked, or cannot start. Leaving erases this node's copy of its state."
                .into(),
        );
    };
    let consequence = match node.membership.managers.borrow().len() {
        1 if node.membership.setup.standalone => {
            "Removing the last manager erases all current state of the swarm."
        }
        1 => {
            "Removing the last manager erases all current state of the swarm, and all keys and units of its cluster."
        }
        _ => "Demote it first, with `docker node demote`.",
    };
    node.is_manager().then(|| {
        format!("You are attempting to leave the swarm on a node that is participating as a manager. {consequence}")
    })
}

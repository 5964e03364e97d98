//! Performs the steps of `docker swarm leave` that every node takes before its files are erased. A manager gives up its
//! vote, so that the other managers keep their quorum.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use cluster_core::leave::{self, Next, Notice};
use http::Method;
use tokio::time::{sleep, timeout};

use super::duties::RETRIES;
use super::error::status;
use super::{HANDOVER, Node, PEER_PATH, Result, tasks};
use crate::config::Config;
use crate::session::Session;

/// The timeout for notifying a manager, so that a node can leave an unreachable swarm.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
/// The total time for a manager's attempts to give up its vote. If the manager leaves while it is still a voter, the
/// others may lose their quorum.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for reaching a quorum, which is longer than an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Stops this node's units and tasks, and then notifies a manager that the node is leaving. `running` is `None` if the
/// node is locked or broken.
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
    // Stop the tasks before the managers learn that the node is leaving and start replacements.
    if let Some(node) = &node {
        node.stop_tasks().await;
    }
    tasks::remove_tasks(&directory.join("engine.sock")).await;
    if let Some(node) = node {
        let next = timeout(HANDOVER_TIMEOUT, notify(&node)).await;
        if next.unwrap_or_else(|_| leave::next(node.role(), Notice::TimedOut)) == Next::HandOver {
            sleep(HANDOVER).await;
        }
    }
    Ok(())
}

/// Asks a manager to remove this node from the swarm. If this node is itself a manager, it rereads the list of managers
/// before each attempt, since the cached list may lack a new manager.
async fn notify(node: &Node) -> Next {
    let membership = &node.membership;
    let path = format!("{PEER_PATH}leave");
    let mut retries = RETRIES;
    loop {
        let mut other_managers = 0;
        if node.is_manager()
            && let Ok(Ok(managers)) = timeout(QUORUM_TIMEOUT, membership.read_managers()).await
        {
            other_managers = managers.keys().filter(|manager| *manager != node.machine()).count();
        }
        let call = membership.call_manager(Method::POST, &path, Bytes::new());
        let outcome = timeout(NOTICE_TIMEOUT, call).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let notice = if outcome.is_ok() { Notice::Accepted } else { Notice::Failed { other_managers } };
        match (leave::next(node.role(), notice), outcome) {
            (Next::Retry, Err(error)) => {
                tracing::info!(error = %format!("{error:#}"), "could not hand over; trying again");
            }
            (next, _) => return next,
        }
        sleep(retries.pause()).await;
    }
}

fn objection(node: Option<&Node>) -> Option<String> {
    let Some(node) = node else {
        return Some(
            "Swarm is encrypted and locked, or cannot start. Leaving erases this node's copy of its state."
                .into(),
        );
    };
    let managers = node.membership.managers.borrow().len();
    leave::objection(node.kind(), node.role(), managers)
}

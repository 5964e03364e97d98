//! This node's problems, each described with its cause and remedy. A problem disappears with its cause.

use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use kv_client::{Client, Lag};
use swarm_agent::departure;
use swarm_control::NO_SPACE;
use swarm_node::relocation;
use time::OffsetDateTime;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Node;
use crate::member::LeaseView;
use crate::tick;

const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);
/// The time allowed for the agent to register once the store answers.
const STARTUP: Duration = Duration::from_secs(20);
const CORRUPT: &str = "The swarm's store is halted: the managers' copies differ. Replace the member that \
                       \"kvctl alarm list\" names, then run \"kvctl alarm disarm\".";
const ANOTHER_IS_FULL: &str = "Another manager's disk is full; \"docker info\" there names it. Free space on it: the \
                               swarm stores changes only while more than half of the managers have room.";
const JOIN_AGAIN: &str = "\"docker swarm leave --force\" here and join again";

impl Node {
    /// Logs each new problem, until it is cancelled.
    pub(crate) async fn watch_health(self: Arc<Self>, mut lease: LeaseView) {
        let mut is_registered = false;
        let mut known = Vec::new();
        loop {
            if let Err(error) =
                relocation::note_local(&self.membership.setup.local_addresses, &self.addresses())
            {
                tracing::debug!(error = %format!("{error:#}"), "could not record the node's addresses");
            }
            let problems = self.problems().await;
            for problem in problems.iter().filter(|it| !known.contains(*it)) {
                tracing::error!(%problem, "node is unhealthy");
            }
            if problems.is_empty() && !known.is_empty() {
                tracing::info!("node is healthy again");
            }
            known = problems;
            // This call only updates the timer for an unregistered agent. The result is not logged, because a cluster's
            // machine may run without our engine, and so without an agent.
            // A registration lasts as long as the machine's lease.
            if !is_registered || lease.has_changed().unwrap_or(true) {
                lease.mark_unchanged();
                let is_fine = self.agent_problem().await.is_none();
                is_registered = is_fine && self.unregistered_since.lock().is_ok_and(|since| since.is_none());
            }
            if self.is_locked_out().await {
                let socket = self.membership.engine_socket();
                let client = self.membership.cluster.client();
                // A failure is retried in the next round.
                let _ = departure::stop_tasks(&socket, self.machine(), client).await;
            }
            tick::next(INTERVAL).await;
        }
    }

    /// Returns the node's own problems, which may explain why it is out of sync with its swarm.
    pub(super) async fn problems(&self) -> Vec<String> {
        let full = self.store_problem().await;
        [self.certificate_problem(), self.address_problem(), full].into_iter().flatten().collect()
    }

    pub(super) fn certificate_problem(&self) -> Option<String> {
        let validity = self.membership.setup.identity.validity().ok()?;
        let now = OffsetDateTime::now_utc();
        let when =
            |time: OffsetDateTime| format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute());
        if now > validity.until {
            let remedy = match self.is_manager() {
                true => "A manager signs itself a new one, unless its daemons were configured by hand: then replace it".into(),
                false => format!("If the clock is right, run {JOIN_AGAIN}"),
            };
            Some(format!("This node's certificate expired on {}. {remedy}.", when(validity.until)))
        } else {
            let from = when(validity.from);
            (now < validity.from)
                .then(|| format!("This node's certificate is not valid before {from}. Set the clock."))
        }
    }

    fn address_problem(&self) -> Option<String> {
        let setup = &self.membership.setup;
        let address = relocation::lost(&setup.local_addresses, &self.addresses())?;
        // Advise a manager to leave and join again only if the swarm can survive without it.
        let otherwise = if !self.is_manager() || self.membership.managers.borrow().len() > 2 {
            format!(", or run {JOIN_AGAIN}")
        } else if setup.standalone && setup.stores.len() < 2 {
            ", or run \"docker swarm init --force-new-cluster --advertise-addr ADDRESS\"".to_owned()
        } else {
            String::new()
        };
        Some(format!(
            "This host no longer has the address {address}, so other nodes cannot reach it. Restore the address{otherwise}."
        ))
    }

    async fn store_problem(&self) -> Option<String> {
        if !self.is_manager() {
            return None;
        }
        let errors = store_errors(self.membership.cluster.client()).await?;
        let (raised, causes): (Vec<_>, Vec<_>) =
            errors.iter().map(String::as_str).partition(|it| it.contains("alarm:"));
        let cause = if causes.is_empty() {
            String::new()
        } else {
            format!(" The store reports: {}", causes.join("; "))
        };
        // Every member lists every alarm, but only a member that lacks space adds a cause.
        let alarms =
            [("NOSPACE", if causes.is_empty() { ANOTHER_IS_FULL } else { NO_SPACE }), ("CORRUPT", CORRUPT)];
        let (_, problem) = alarms.iter().find(|(name, _)| raised.iter().any(|it| it.contains(name)))?;
        Some(format!("{problem}{cause}"))
    }

    /// Returns the reason why the agent is not applying the managers' decisions, if there is one.
    pub(super) async fn agent_problem(&self) -> Option<String> {
        const LOG: &str = "See the log of fleetd, which is in the engine's unless it is a service.";
        let registered = timeout(TIMEOUT, self.is_registered()).await;
        let is_overdue = self.is_overdue(matches!(registered, Ok(Ok(false))));
        match registered {
            Ok(Ok(_)) if is_overdue => {
                Some(format!("This node's agent has not registered, so the node gets no tasks. {LOG}"))
            }
            Ok(Ok(_)) => {
                let lag =
                    self.membership.cluster.client().lag().filter(|lag| lag.duration >= Lag::NOTABLE)?;
                Some(format!("This node {lag}. It misses changes until it has caught up. {LOG}"))
            }
            Ok(Err(error)) => Some(cut_off(&error)),
            Err(_) => Some(cut_off(&kv_client::Error::Timeout(TIMEOUT))),
        }
    }

    /// Returns whether the agent has been unregistered for too long. The timer starts when the store first shows the
    /// agent as unregistered, which may be long after fleetd started.
    fn is_overdue(&self, is_unregistered: bool) -> bool {
        let mut since = self.unregistered_since.lock().unwrap_or_else(PoisonError::into_inner);
        *since = is_unregistered.then(|| since.unwrap_or_else(Instant::now));
        since.is_some_and(|since| since.elapsed() > STARTUP)
    }

    async fn is_registered(&self) -> kv_client::Result<bool> {
        swarm_agent::is_registered(self.machine(), self.membership.cluster.client()).await
    }

    /// Returns whether this worker is locked out of the swarm, which means that its certificate has expired while a
    /// manager is reachable. The managers have then replaced the worker's tasks, but cannot tell the worker so. If no
    /// manager is reachable, the worker does not count as locked out, because nothing can have replaced its tasks.
    async fn is_locked_out(&self) -> bool {
        let validity = self.membership.setup.identity.validity();
        let has_expired = validity.is_ok_and(|it| it.until < OffsetDateTime::now_utc());
        if !has_expired || self.is_manager() || self.lacks_engine() || self.is_registered().await.is_ok() {
            return false;
        }
        let managers = Vec::from_iter(self.membership.managers.borrow().values().copied());
        for address in managers.iter().chain(&self.membership.setup.stores) {
            if let Ok(Ok(_)) = timeout(TIMEOUT, TcpStream::connect(address)).await {
                return true;
            }
        }
        false
    }

    fn addresses(&self) -> [IpAddr; 2] {
        [self.membership.setup.address.ip(), self.membership.setup.data_address]
    }
}

/// Returns the errors that this node's own store member reports. That member is the client's first endpoint. The query
/// is pinned to it, because the client would otherwise switch away from a lagging member.
async fn store_errors(client: &Client) -> Option<Vec<String>> {
    let errors_of = async |client: Client| Some(timeout(TIMEOUT, client.status()).await.ok()?.ok()?.errors);
    let errors = errors_of(client.clone()).await.filter(|errors| !errors.is_empty())?;
    errors_of(client.pinned(0)).await.or(Some(errors))
}

fn cut_off(error: &kv_client::Error) -> String {
    format!(
        "This node does not reach the swarm's store ({error}). Its tasks run on, and may be replaced elsewhere. Check \
         with \"docker node ls\" on a manager that more than half of the managers run, and that this node reaches them."
    )
}

#[cfg(test)]
mod tests {
    use test_kit::Etcd;

    use super::*;

    #[tokio::test]
    async fn the_own_member_is_queried_after_the_client_has_left_it() {
        let over_quota = ["env", "ETCD_QUOTA_BACKEND_BYTES=1"].map(String::from);
        let Some((own, other)) = Etcd::start().zip(Etcd::start_at("127.0.0.1", &over_quota)) else { return };
        let mut config = kv_client::Config::new([own.endpoint(), other.endpoint()]);
        config.request_timeout = Duration::from_secs(1);
        let client = Client::new(config).expect("plain URLs");
        own.pause();
        for _ in 0..30 {
            // Once the client has failed over to the other member, this write raises that member's alarm.
            let error = client.put("k", "v").await.expect_err("paused or full");
            if error.kind() == Some(kv_client::ErrorKind::NoSpace) {
                break;
            }
        }
        own.resume();
        assert_eq!(store_errors(&client).await, Some(Vec::new()));
    }
}

//! Runs the election for one floating address, and performs the actions that the election decides on.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use floating_core::election::{Election, Fitness, LIFETIME, TICK};
use floating_core::report::Report;
use tokio::time::{sleep, timeout};

use super::link::{Link, Sockets};
use super::{Floating, loopback};
use crate::swarm::Node;

/// How often the network interface is looked up again. If this machine holds the floating address, the address's
/// lifetime in the kernel is renewed at the same interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs the election for `address`, until the address is no longer one of the cluster's floating addresses or the
/// daemon shuts down.
pub(super) async fn run(address: Ipv4Addr, floating: Arc<Floating>, node: Arc<Node>) {
    // Without the store the first check is slow, and the address of the previous daemon must not expire meanwhile.
    let _ = timeout(REFRESH_INTERVAL, floating.fitness.subscribe().wait_for(Option::is_some)).await;
    while let Err(error) = take_part(address, &floating, &node).await {
        if let Err(error) = loopback::remove(address).await {
            tracing::debug!(%error, "a floating address is left to expire");
        }
        publish(&floating, Report::new(address, false, Some(format!("{error:#}"))));
        if !floating.is_listed(address) || *floating.is_leaving.borrow() {
            break;
        }
        sleep(RETRY_DELAY).await;
    }
    floating.reports.send_modify(|all| drop(all.remove(&address)));
}

async fn take_part(address: Ipv4Addr, floating: &Floating, node: &Node) -> Result<()> {
    let mut link = Link::find(address, node.other_managers()).await?;
    let sockets = Sockets::open(&link)?;
    let mut election = Election::new(link.station.mac, link.has_address);
    let mut refreshed: Option<Instant> = None;
    while floating.is_listed(address) {
        let is_due = refreshed.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
        if is_due {
            let found = Link::find(address, node.other_managers()).await?;
            ensure!(found.is_same_card(&link), "its network card has changed");
            ensure!(
                refreshed.is_none_or(|at| at.elapsed() < LIFETIME),
                "fleetd has stood still for too long"
            );
            link = found;
            refreshed = Some(Instant::now());
        }
        let is_leaving = *floating.is_leaving.borrow();
        let fitness = if is_leaving {
            Fitness::Unable
        } else {
            floating.fitness.borrow().unwrap_or(Fitness::Unhealthy)
        };
        sockets.receive(&link).into_iter().for_each(|heard| election.hear(heard));
        let messages = election.tick(fitness, node.is_only_manager());
        if election.holds() && (is_due || !link.has_address) {
            loopback::renew(address).await?;
        } else if !election.holds() && link.has_address {
            loopback::remove(address).await?;
        }
        link.has_address = election.holds();
        messages.into_iter().for_each(|message| sockets.send(&link, message));
        publish(floating, Report::new(address, election.holds(), problem(&election)));
        // Without a successor the address stays, for the next daemon or until it expires.
        if is_leaving && !(election.holds() && election.has_successor()) {
            return Ok(());
        }
        sleep(TICK).await;
    }
    loopback::remove(address).await
}

fn problem(election: &Election) -> Option<String> {
    if election.is_cut_off() {
        return Some("neither another manager nor the router answers on that network".into());
    }
    let mac = election.other_host()?;
    Some(format!("the host {mac} uses the address; give it another, and keep this one out of the DHCP range"))
}

fn publish(floating: &Floating, report: Report) {
    let Report { address, holds, .. } = report;
    if floating.reports.borrow().get(&address) == Some(&report) {
        return;
    }
    match &report.problem {
        Some(problem) => tracing::warn!(%address, holds, problem, "floating address has a problem"),
        None if holds => tracing::info!(%address, "holding a floating address"),
        None => tracing::info!(%address, "standing by for a floating address"),
    }
    floating.reports.send_modify(|all| drop(all.insert(address, report)));
}

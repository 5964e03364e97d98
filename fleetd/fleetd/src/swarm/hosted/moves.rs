//! Reconnects a cluster whose machines have got new addresses. Each machine does this for itself:
//!
//! 1. It ends its session, and writes its new address into its settings. A manager also signs its own certificate for
//!    the new address.
//! 2. While the store does not answer, the machine searches for the managers. Its store client and its kvd try the
//!    addresses that TLS has confirmed, which restores the quorum.
//! 3. Its usual reconciliation pass then corrects the store's member list and the machine's endpoints. On a worker, the
//!    pass also obtains a new certificate.
//!
//! Overlay networks and the fleet pick up the address that the new session registers, and kubed reads it from the
//! files.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backoff::Backoff;
use kv_client::{Client, Tls};
use swarm_node::hosted::{self, OWN_PORTS, own_address, services, settings, stores};
use swarm_node::search;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::config::Config;
use crate::member::LeaseView;

const ADDRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The delay after [`settle`] has failed, for example on a full disk. Each attempt restarts the session.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The pauses between checks of the store. They grow while searches do not help, since the store may only be slow.
const STORE_PAUSES: Backoff = Backoff::from_millis(10_000, 40_000);
/// How long kvd keeps the member addresses that a search has found. Once there is a quorum, each manager corrects its
/// own entry in the store's member list well within this time.
const HINT_LIFE: Duration = Duration::from_secs(120);

/// Adopts the machine's new address, if the address has changed. No session runs meanwhile.
pub(crate) async fn settle(config: &mut Config) -> Result<()> {
    let Some(mut address) = movable_address(config) else { return Ok(()) };
    if let Some(new) = own_address::successor(address)? {
        tracing::warn!(old = %address, %new, "machine has another address");
        own_address::change(address, new).await?;
        config.public_ip = new.to_string();
        address = new;
    }
    own_address::certify(&config.machine_id, address.into())
}

/// Waits until the machine has a new address to adopt.
pub(crate) async fn until_moved(config: &Config) {
    let Some(address) = movable_address(config) else { return std::future::pending().await };
    let is_unsettled = || {
        own_address::lacks_certificate(address.into())
            || matches!(own_address::successor(address), Ok(Some(_)))
    };
    if is_unsettled() {
        sleep(RETRY_DELAY).await;
        if is_unsettled() {
            return;
        }
    }
    loop {
        crate::tick::next(ADDRESS_INTERVAL).await;
        match own_address::successor(address) {
            Ok(Some(_)) => return,
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(error = %format!("{error:#}"), "could not check the machine's address")
            }
        }
    }
}

/// Returns the machine's address if fleetd may change it. Returns `None` if the daemons were configured by hand, or if
/// a flag or an environment variable overrides the address.
fn movable_address(config: &Config) -> Option<Ipv4Addr> {
    let address = config.public_ip.parse().ok()?;
    (super::is_managed(config) && settings::address() == Some(address)).then_some(address)
}

/// Answers other hosts' broadcast searches for cluster members, until it is cancelled. A locked manager answers too, so
/// that the workstation can find and unlock it.
pub(crate) async fn answer_searches(config: Config) {
    if super::is_managed(&config)
        && let Err(error) = search::serve(&config.machine_id).await
    {
        tracing::warn!(%error, port = search::PORT, "this machine will not be found at a new address");
    }
}

/// Searches for the store's members whenever the store does not answer, and adds the members that it finds to the
/// client's `endpoints`.
pub(super) async fn find_stores(
    client: Client,
    tls: Tls,
    own: IpAddr,
    endpoints: watch::Sender<Vec<SocketAddr>>,
    mut lease: LeaseView,
) {
    let IpAddr::V4(own) = own else { return };
    let mut last_search = Instant::now();
    let mut pauses = STORE_PAUSES;
    loop {
        let began = Instant::now();
        let mut is_settled = false;
        let is_answering = client.members().await.is_ok();
        if is_answering {
            pauses.reset();
        }
        let outcome = if !is_answering {
            last_search = Instant::now();
            search_once(own, &tls, &endpoints).await
        } else if last_search.elapsed() > HINT_LIFE {
            stores::set_hints(&BTreeMap::new()).inspect(|()| is_settled = true)
        } else {
            Ok(())
        };
        if let Err(error) = outcome {
            tracing::warn!(error = %format!("{error:#}"), "could not follow the addresses of the store's members");
        }
        sleep_until(began + pauses.pause()).await;
        if is_settled {
            // The machine's lease shows that the store answers.
            drop(lease.wait_for(Option::is_none).await);
        }
    }
}

async fn search_once(own: Ipv4Addr, tls: &Tls, endpoints: &watch::Sender<Vec<SocketAddr>>) -> Result<()> {
    let known = endpoints.borrow().clone();
    let members = stores::find(own, &known, tls).await?;
    endpoints.send_modify(|endpoints| {
        for address in members.values().map(|address| hosted::ports(*address).clients) {
            if !endpoints.contains(&address) {
                tracing::info!(%address, "manager found at a new address");
            }
            // The client uses only the first few.
            endpoints.retain(|other| *other != address);
            endpoints.insert(0, address);
        }
    });
    stores::set_hints(&members)
}

/// Applies the addresses that an administrator gives to `rmachine relocate`: the machine's own address, and the
/// addresses at which managers may be found.
pub(crate) async fn relocate(own: Ipv4Addr, others: &[Ipv4Addr]) -> Result<()> {
    ensure!(settings::are_rmachines(), "this machine's daemons were configured by hand");
    let present = settings::address().context("/etc/fleet/fleet.conf has no `public_ip`")?;
    let mut endpoints = Vec::from_iter(services::has_store().then_some(OWN_PORTS.clients));
    endpoints.extend(others.iter().map(|address| hosted::ports((*address).into()).clients));
    ensure!(!endpoints.is_empty(), "a worker needs the address of a manager");
    if own != present {
        own_address::change(present, own).await?;
    }
    settings::set_endpoints(&endpoints)?;
    services::restart_fleet().await
}

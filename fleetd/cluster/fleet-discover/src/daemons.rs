//! Gives this machine the request to join that results from its search, and starts the daemons that perform it. The
//! machine has its certificate by then, because only a certificate proves that a cluster has accepted it.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use fleet_join::{Authority, MemberRole, TokenRecord};
use fleet_registry::Registry;
use net_transport::Remote;
use net_transport::tls::Tls;
use swarm_node::hosted::keys::Keys;
use swarm_node::hosted::{OWN_PORTS, services};
use swarm_node::joining::{Founders, Request, Way, delivery};
use time::OffsetDateTime;

use crate::machine::Machine;
use crate::{FLEET_PORT, REQUEST_TIMEOUT, Settings};

/// Starts the cluster's first manager with a one-member store, and makes the shared secret the cluster's worker token.
pub(crate) async fn start_first_manager(settings: &Settings, machine: &Machine) -> Result<()> {
    let credentials = Keys::default().load()?;
    let key = credentials.issuer_key.context("the CA's key is missing")?;
    let authority = Authority::load(&credentials.issuer, &key)?;
    let way = Way::Found {
        authority: [credentials.issuer, key],
        names: machine.certificate_names().into(),
        now: OffsetDateTime::now_utc().unix_timestamp(),
        certificate_days: fleet_join::MEMBER_LIFE.whole_days().try_into()?,
        store_token: machine.peer.id.clone(),
        founders: Founders::Listed(vec![(machine.name.clone(), machine.peer.address)]),
    };
    delivery::store(&request(machine, way)).await?;
    // fleetd starts later, because it would create a worker token of its own.
    services::start_store().await?;

    let mut secret_and_nonce: [u8; 28] = rand::random();
    secret_and_nonce[..16].copy_from_slice(&settings.secret);
    let expires = OffsetDateTime::from_unix_timestamp(settings.expires)?;
    let token = TokenRecord::create(&authority, MemberRole::Worker, secret_and_nonce, Some(expires), None);
    let config = kv_client::Config::new([format!("https://{}", OWN_PORTS.clients)]).with_tls(tls()?);
    let registry = Registry::new(kv_client::Client::new(config)?, fleet_registry::DEFAULT_PREFIX);
    // Store the token only if none exists, so that repeating this step does not undo a token rotation.
    registry.put_token(MemberRole::Worker, &token, 0).await.context("waiting for the store")?;
    services::start_for(MemberRole::Manager).await
}

/// Starts fleetd as a worker, after fetching the list of managers from one of `members`.
pub(crate) async fn start_worker(machine: &Machine, members: &[Ipv4Addr]) -> Result<()> {
    let mut managers = Err(anyhow::anyhow!("no member of the cluster answers"));
    for member in members {
        managers = managers_known_to(*member).await;
        if managers.is_ok() {
            break;
        }
    }
    let mut request = request(machine, Way::Join { token: String::new(), role: MemberRole::Worker });
    request.managers = managers?;
    delivery::store(&request).await?;
    services::start_for(MemberRole::Worker).await
}

fn request(machine: &Machine, way: Way) -> Request {
    Request::new(machine.peer.id.clone(), machine.name.clone(), machine.peer.address, way)
}

async fn managers_known_to(member: Ipv4Addr) -> Result<Vec<Ipv4Addr>> {
    let url = format!("https://{member}:{FLEET_PORT}");
    let remote = Remote::at(url.clone(), Some(tls()?), None, 1, REQUEST_TIMEOUT);
    let members = fleet_client::Client::new(remote, url, REQUEST_TIMEOUT).members().await?.members;
    let names = members.iter().filter(|it| it.role == MemberRole::Manager).flat_map(|it| &it.names);
    let mut addresses: Vec<Ipv4Addr> = names.filter_map(|name| name.parse().ok()).collect();
    addresses.retain(|address| !address.is_loopback());
    ensure!(!addresses.is_empty(), "{member} knows no manager yet");
    Ok(addresses)
}

fn tls() -> Result<Tls> {
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| Keys::default().path(name));
    Ok(Tls::from_files(&ca, Some(&cert), Some(&key))?)
}

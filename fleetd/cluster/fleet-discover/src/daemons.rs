//! Configures and starts kvd and fleetd in the same way as rmachine does on the machines that it creates, so that
//! fleetd can manage their configuration from then on. Settings that the user's own config wrote to the same files are
//! preserved.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_join::{Authority, MemberRole, TokenRecord};
use fleet_registry::Registry;
use net_transport::Remote;
use net_transport::tls::Tls;
use swarm_node::hosted::keys::Keys;
use swarm_node::hosted::{self, OWN_PORTS, services};
use time::OffsetDateTime;

use crate::machine::{Machine, write};
use crate::{FLEET_PORT, REQUEST_TIMEOUT, Settings};

const START_TIMEOUT: Duration = Duration::from_secs(100);

/// Starts the cluster's first manager with a one-member store, and makes the shared secret the cluster's worker token.
pub(crate) async fn start_first_manager(settings: &Settings, machine: &Machine) -> Result<()> {
    let keys = Keys::default();
    let credentials = keys.load()?;
    let authority =
        Authority::load(&credentials.issuer, &credentials.issuer_key.context("the CA's key is missing")?)?;
    if !keys.path("crl.pem").exists() {
        write(keys.path("crl.pem"), &authority.revocation_list(&[], 0, OffsetDateTime::now_utc())?)?;
    }
    if !services::has_store() {
        hosted::settings::configure_first_store(
            &machine.name,
            machine.peer.address.into(),
            &machine.peer.id,
        )?;
    }
    services::start_store().await?;

    let mut secret_and_nonce: [u8; 28] = rand::random();
    secret_and_nonce[..16].copy_from_slice(&settings.secret);
    let expires = OffsetDateTime::from_unix_timestamp(settings.expires)?;
    let token = TokenRecord::create(&authority, MemberRole::Worker, secret_and_nonce, Some(expires), None);
    let config = kv_client::Config::new([format!("https://{}", OWN_PORTS.clients)]).with_tls(tls()?);
    let registry = Registry::new(kv_client::Client::new(config)?, fleet_registry::DEFAULT_PREFIX);
    // Store the token only if none exists, so that repeating this step does not undo a token rotation.
    registry.put_token(MemberRole::Worker, &token, 0).await.context("waiting for the store")?;
    start_fleet(machine, &[Ipv4Addr::LOCALHOST]).await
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
    start_fleet(machine, &managers?).await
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

async fn start_fleet(machine: &Machine, stores: &[Ipv4Addr]) -> Result<()> {
    let stores: Vec<_> = stores.iter().map(|store| hosted::ports((*store).into()).clients).collect();
    hosted::settings::configure_fleet(machine.peer.address.into(), &stores)?;

    let failed = "could not start fleet.service";
    let mut command = tokio::process::Command::new("systemctl");
    let output = command.args(["enable", "--now", "fleet.service"]).kill_on_drop(true).output();
    let output = tokio::time::timeout(START_TIMEOUT, output).await.context(failed)?.context(failed)?;
    ensure!(output.status.success(), "{failed}: {}", String::from_utf8_lossy(&output.stderr).trim());
    // The links that enable the services must be on the disk before the stage is.
    nix::unistd::sync();
    Ok(())
}

fn tls() -> Result<Tls> {
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| Keys::default().path(name));
    Ok(Tls::from_files(&ca, Some(&cert), Some(&key))?)
}

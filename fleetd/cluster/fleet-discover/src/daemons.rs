//! Configures and starts kvd and fleetd in the same way as rmachine does on the machines that it creates, so that
//! fleetd can manage their configuration from then on. Settings that the user's own config wrote to the same files are
//! preserved.

use std::net::Ipv4Addr;
use std::path::Path;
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
        let address = machine.peer.address.into();
        let members = format!("{}=https://{}", machine.name, hosted::ports(address).peers);
        hosted::settings::configure_store(&machine.name, address, &members)?;
        let id = &machine.peer.id;
        set("/etc/kv.env", &format!("ETCD_INITIAL_CLUSTER_STATE=new\nETCD_INITIAL_CLUSTER_TOKEN={id}"))?;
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
    let address = machine.peer.address;
    let [ca, cert, key] =
        ["ca.pem", "cert.pem", "key.pem"].map(|name| Keys::default().path(name).display().to_string());
    let fleet = format!(
        "etcd_cafile = {ca}\netcd_certfile = {cert}\netcd_keyfile = {key}\netcd_request_timeout = 5\n\
         tls_ca_file = {ca}\ntls_cert_file = {cert}\ntls_key_file = {key}\n\
         listen = [\"/run/fleet.sock\", \"0.0.0.0:{FLEET_PORT}\"]\npublic_ip = {address}"
    );
    let environment = format!(
        "COREOS_PRIVATE_IPV4={address}\nCOREOS_PUBLIC_IPV4={address}\n\
         ETCDCTL_API=3\nETCDCTL_CACERT={ca}\nETCDCTL_CERT={cert}\nETCDCTL_KEY={key}"
    );
    set("/etc/fleet/fleet.conf", &fleet)?;
    set("/etc/environment", &environment)?;
    let stores: Vec<_> = stores.iter().map(|store| hosted::ports((*store).into()).clients).collect();
    hosted::settings::set_endpoints(&stores)?;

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

/// Writes assignments to a file, replacing existing assignments to the same keys.
fn set(file: &str, assignments: &str) -> Result<()> {
    let key = |line: &str| line.split('=').next().unwrap_or_default().trim().to_owned();
    let old = Path::new(file).exists().then(|| text_input::read(file)).transpose();
    let old = old.with_context(|| format!("could not read {file}"))?.unwrap_or_default();
    let kept = old.lines().filter(|old| !assignments.lines().any(|new| key(new) == key(old)));
    write(file, &kept.chain(assignments.lines()).flat_map(|line| [line, "\n"]).collect::<String>())
}

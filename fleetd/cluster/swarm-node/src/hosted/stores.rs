//! Finds the store's members in a way that needs no quorum, and passes their addresses to this machine's kvd.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use fleet_join::{CertificateRole, MemberRole};
use kv_client::{Client, Config, Dialer, Tls};
use net_transport::Stream;
use rand::seq::SliceRandom as _;
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::task::{JoinSet, spawn_blocking};
use tokio_rustls::TlsConnector;

use crate::{search, state, voters};

const IDENTITY: &str = "/var/lib/kv/member/identity.json";
const HINTS: &str = "/var/lib/kv/member/hints.json";
const TIMEOUT: Duration = Duration::from_secs(3);
/// The limit on how many answers to a network search are followed up. If more hosts answer, a random subset is tried,
/// so the next search may try different hosts.
const MAX_HINTS: usize = 32;

/// Returns the id of this machine's store member, or `None` if the member has never started.
#[must_use]
pub fn own_member() -> Option<u64> {
    #[derive(Deserialize)]
    struct Identity {
        member_id: u64,
    }
    Some(serde_json::from_slice::<Identity>(&std::fs::read(IDENTITY).ok()?).ok()?.member_id)
}

/// Finds the store's other members, and returns their addresses by member id. It tries the `known` addresses, and the
/// hosts that answer a broadcast on the network of this machine's address `own`.
pub async fn find(own: Ipv4Addr, known: &[SocketAddr], tls: &Tls) -> Result<BTreeMap<u64, IpAddr>> {
    let hints =
        spawn_blocking(move || search::members(Some(own))).await?.context("could not search the network")?;
    let mut hinted: Vec<IpAddr> =
        hints.iter().filter(|it| it.has_store).map(|it| it.address.into()).collect();
    hinted.shuffle(&mut rand::rng());
    hinted.truncate(MAX_HINTS);
    let candidates: BTreeSet<IpAddr> = known.iter().map(SocketAddr::ip).chain(hinted).collect();
    let mut queries = JoinSet::new();
    for address in candidates.into_iter().filter(|address| *address != own) {
        let query = member_at(address, tls.clone());
        queries.spawn(async move {
            let member =
                query.await.inspect_err(|error| tracing::debug!(%address, %error, "no member found"));
            Some((member.ok()?, address))
        });
    }
    Ok(queries.join_all().await.into_iter().flatten().collect())
}

/// Gives this machine's kvd, if there is one, the addresses to try for members that it cannot reach.
pub fn set_hints(members: &BTreeMap<u64, IpAddr>) -> Result<()> {
    if members.is_empty() || own_member().is_none() {
        return state::remove(Path::new(HINTS));
    }
    let urls: BTreeMap<_, _> =
        members.iter().map(|(id, at)| (id, voters::url(super::ports(*at).peers))).collect();
    let text = serde_json::to_string(&urls)?;
    if std::fs::read_to_string(HINTS).is_ok_and(|stored| stored == text) {
        return Ok(());
    }
    crate::rules::write(Path::new(HINTS), &text)
}

async fn member_at(address: IpAddr, tls: Tls) -> Result<u64> {
    let status = client_of_manager(address, tls)?.status().await?;
    Ok(status.header.context("its status has no header")?.member_id)
}

/// Creates a client of the store member at `address`. It connects only if that member has a manager's certificate.
pub fn client_of_manager(address: IpAddr, tls: Tls) -> Result<Client> {
    let address = super::ports(address).clients;
    let dialer = Dialer::new(move |_, _| Box::pin(connect_to_manager(address, tls.clone())));
    // The scheme is `http` because the dialer handles TLS itself.
    let config = Config {
        request_timeout: TIMEOUT,
        dialer: Some(dialer),
        ..Config::new([format!("http://{address}")])
    };
    Ok(Client::new(config)?)
}

/// Connects to `address` and verifies that the peer is a manager. Verifying the address is not enough: a worker also
/// has a certificate for its address, and could otherwise obtain the store's log by answering a search.
async fn connect_to_manager(address: SocketAddr, tls: Tls) -> io::Result<Stream> {
    let stream = TcpStream::connect(address).await?;
    let stream = TlsConnector::from(tls.for_protocol(b"h2")).connect(address.ip().into(), stream).await?;
    match stream.get_ref().1.peer_certificates().and_then(|chain| CertificateRole::of(chain.first()?)) {
        Some(CertificateRole::Machine { role: MemberRole::Manager, .. }) => Ok(Box::new(stream)),
        _ => Err(io::Error::other("its certificate is not a manager's")),
    }
}

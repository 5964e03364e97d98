//! Connects to any port of a cluster member, or to the member's engine through its fleetd.
//!
//! Addresses get reassigned, and every member's certificate is signed by the same CA. Only the id in the certificate
//! proves which machine has responded.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use engine_client::Client;
use machine_core::ports::FLEET_PORT;
use machine_ssh::{Session, Target};
use machine_store::Store;
use net_transport::client::{exchange, upgrade};
use net_transport::tls::{Tls, common_name};
use net_transport::{Remote, Stream, body, dial};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::Membership;
use crate::failure::chain;
use crate::machine::Machine;
use crate::{credential, ssh};

pub(super) const SSH_PORT: u16 = 22;
/// Where fleetd listens after `docker swarm join`.
const SWARM_PORT: u16 = 2377;
/// The connect timeout, which allows for one lost SYN. It can be this short because the kernel accepts a connection
/// however busy the daemon is.
const DIAL_TIMEOUT: Duration = Duration::from_millis(2500);
const RENEW_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("it is on its cluster's switch, which is reached only through a running machine of the cluster")]
    NoGateway,
    #[error("nothing answers at its address")]
    Silent,
    #[error("it accepts no connection")]
    Closed(#[source] io::Error),
    #[error("another member answers at its address")]
    OtherMachine,
    #[error("the connection to its fleetd failed")]
    Broken(#[from] io::Error),
    #[error("its fleetd refuses a connection to the engine: {0}")]
    Refused(String),
}

/// A connector for one member.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) store: PathBuf,
    pub(super) member: Membership,
}

impl Link {
    /// Opens a connection to a port at the member's address, without verifying which machine responds.
    pub(super) async fn dial(&self, port: u16) -> Result<Stream, LinkError> {
        let gateway = if self.member.needs_gateway() { Some(self.gateway().await?) } else { None };
        let host = self.member.host();
        let connect = async {
            io::Result::Ok(match gateway {
                Some(session) => {
                    Box::new(session.dial(&host, port).await.map_err(io::Error::other)?) as Stream
                }
                None => Box::new(dial::tcp(&host, port).await?),
            })
        };
        timeout(DIAL_TIMEOUT, connect).await.map_err(|_| LinkError::Silent)?.map_err(LinkError::Closed)
    }

    /// Opens a connection to the member's own fleetd, as an administrator. The caller sets a deadline.
    pub(super) async fn fleetd(&self) -> Result<Stream, LinkError> {
        let stream = match self.dial(FLEET_PORT).await {
            // If the swarm port fails too, report the first error. A firewall may drop packets to the swarm port, so
            // silence there does not mean that the machine is off.
            Err(closed @ LinkError::Closed(_)) if self.member.origin.is_none() => {
                self.dial(SWARM_PORT).await.or(Err(closed))?
            }
            stream => stream?,
        };
        let keys = Store::at(&self.store).map_err(io::Error::other)?.cluster(&self.member.cluster);
        let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|file| keys.join(file));
        let tls = Tls::from_files(&ca, Some(&cert), Some(&key)).map_err(io::Error::other)?;
        let connector = TlsConnector::from(tls.for_protocol(b"http/1.1"));
        // Verify against 127.0.0.1, which every member's certificate contains. A worker's certificate may still lack
        // the worker's new address.
        let stream = connector.connect(Ipv4Addr::LOCALHOST.into(), stream).await?;
        let holder = stream.get_ref().1.peer_certificates().and_then(|chain| common_name(chain.first()?));
        if holder.as_ref() != Some(&self.member.id) {
            return Err(LinkError::OtherMachine);
        }
        Ok(Box::new(stream))
    }

    /// Opens a connection to the socket of the member's engine. The caller sets a deadline.
    pub(super) async fn engine(&self) -> Result<Stream, LinkError> {
        if let Ok(Err(error)) = timeout(RENEW_TIMEOUT, self.renew()).await {
            tracing::debug!(%error, "credential not renewed");
        }
        let request = http::Request::connect("engine:0").body(Vec::new().into()).map_err(io::Error::other)?;
        let response = exchange(self.fleetd().await?, request).await.map_err(io::Error::other)?;
        let status = response.status();
        if !status.is_success() {
            let text = body::read(response.into_body(), MAX_RESPONSE).await.unwrap_or_default();
            return Err(LinkError::Refused(
                engine_client::error_message(&text).unwrap_or(status.to_string()),
            ));
        }
        Ok(upgrade(response).await?)
    }

    /// Creates a client for the member's engine, with this timeout for each call.
    pub(super) fn client(&self, limit: Duration) -> Client {
        let link = self.clone();
        let remote = Remote::new(1, move || {
            let link = link.clone();
            Box::pin(async move { link.engine().await.map_err(|error| io::Error::other(chain(&error))) })
        });
        Client::new(remote, limit, MAX_RESPONSE)
    }

    /// Renews a user's certificate if renewal is due. The link does this itself because a user may run `docker` for
    /// months without running `rmachine`.
    async fn renew(&self) -> io::Result<()> {
        let keys = Store::at(&self.store).map_err(io::Error::other)?.cluster(&self.member.cluster);
        if !self.member.serves_store || !credential::claim_renewal(&keys) {
            return Ok(());
        }
        let request =
            http::Request::post(format!("/fleet/v1{}", credential::RENEW_PATH)).body(Vec::new().into());
        let stream = self.fleetd().await.map_err(io::Error::other)?;
        let response =
            exchange(stream, request.map_err(io::Error::other)?).await.map_err(io::Error::other)?;
        let grant = body::read(response.into_body(), MAX_RESPONSE).await.map_err(io::Error::other)?;
        credential::store(&keys, serde_json::from_slice(&grant)?).map_err(|it| io::Error::other(it.message))
    }

    async fn gateway(&self) -> Result<Session, LinkError> {
        let link = self.clone();
        let targets = tokio::task::spawn_blocking(move || link.gateways()).await.unwrap_or_default();
        for target in targets {
            match Session::connect(&target).await {
                Ok(session) => return Ok(session),
                Err(error) => tracing::debug!(%error, "a machine on the switch does not answer"),
            }
        }
        Err(LinkError::NoGateway)
    }

    /// Returns the ssh targets of this workstation's running machines that are on the member's switch.
    fn gateways(&self) -> Vec<Target> {
        let Ok(store) = Store::at(&self.store) else { return Vec::new() };
        let cluster = Some(&self.member.cluster);
        let names = store.names().unwrap_or_default();
        names
            .iter()
            .filter_map(|name| store.load(name).ok())
            .filter(|record| record.host_options.cluster.as_ref() == cluster)
            .filter_map(|record| Machine::in_store(&store, record).ok())
            .filter(|machine| machine.switch() == cluster)
            .filter_map(|machine| ssh::target(&machine).ok())
            .collect()
    }
}

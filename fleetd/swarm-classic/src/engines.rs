//! The engines of a discovery list as the endpoint's cluster.

use std::net::SocketAddr;

use anyhow::Result;
use rustls::pki_types::ServerName;
use swarm_endpoint::{BoxFuture, Cluster, Member, Settings, Stream};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;

use crate::discovery::{self, Discovery};

pub(crate) struct ListedEngines {
    pub(crate) discovery: Discovery,
    pub(crate) settings: Settings,
    pub(crate) tls: Option<kv_client::Tls>,
    pub(crate) entries: watch::Sender<Vec<String>>,
}

impl ListedEngines {
    async fn dial(&self, entry: &str) -> Result<Stream> {
        let (host, port) = discovery::split(entry)?;
        let addresses: Vec<_> =
            kv_client::resolve::lookup(host).await?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
        let stream = TcpStream::connect(&addresses[..]).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let connector = TlsConnector::from(tls.for_protocol(b"http/1.1"));
        Ok(Box::new(connector.connect(ServerName::try_from(host.to_owned())?, stream).await?))
    }
}

impl Cluster for ListedEngines {
    fn refresh(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            self.entries.send_replace(self.discovery.entries().await.map_err(|error| format!("{error:#}"))?);
            Ok(())
        })
    }

    /// A malformed entry is a member too, so that `docker info` shows what is wrong with it.
    fn members(&self) -> Vec<Member> {
        let member =
            |entry: &String| Member::listed(entry, discovery::split(entry).map_or(entry, |(host, _)| host));
        self.entries.borrow().iter().map(member).collect()
    }

    fn settings(&self) -> Result<Settings, String> {
        Ok(self.settings)
    }

    fn connect<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, Result<Stream, String>> {
        Box::pin(async { self.dial(&member.id).await.map_err(|error| format!("{error:#}")) })
    }
}

//! Supplies the Docker endpoint of `swarm manage` with its cluster members, which are the engines in a discovery list.

use anyhow::Result;
use net_transport::dial;
use rustls::pki_types::ServerName;
use swarm_endpoint::{BoxFuture, Cluster, Member, Settings, Stream};
use tokio::sync::watch;

use crate::discovery::{self, Discovery};

pub(crate) struct ListedEngines {
    pub(crate) discovery: Discovery,
    pub(crate) settings: Settings,
    pub(crate) tls: Option<net_tls::Tls>,
    pub(crate) entries: watch::Sender<Vec<String>>,
}

impl ListedEngines {
    async fn dial(&self, entry: &str) -> Result<Stream> {
        let (host, port) = discovery::split(entry)?;
        let stream = dial::tcp(host, port).await?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        Ok(dial::tls(stream, tls.for_protocol(dial::HTTP1), ServerName::try_from(host.to_owned())?).await?)
    }
}

impl Cluster for ListedEngines {
    fn refresh(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            self.entries.send_replace(self.discovery.entries().await.map_err(|error| format!("{error:#}"))?);
            Ok(())
        })
    }

    /// Returns the listed engines. Malformed entries are included, so that `docker info` shows what is wrong with them.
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

//! A client for one token at a discovery service. The token holds a list of machines, and a key that names the machine
//! that bootstraps the cluster. The service never sees the secret.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use http::Method;
use kv_client::fetch::fetch;
use kv_discovery::Source;
use serde::{Deserialize, Serialize};

use crate::{REQUEST_TIMEOUT, address_of};

/// A token and its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    service: String,
    id: String,
}

impl Token {
    /// Creates a client for the token `id`. `service` is the service's base URL, such as `http://10.0.0.1:7654`.
    #[must_use]
    pub fn new(service: String, id: String) -> Self {
        Self { service, id }
    }

    /// The host and the port of the service.
    pub fn endpoint(&self) -> Result<(String, u16)> {
        let invalid = || format!("`{}` is not a valid URL", self.service);
        let url: http::Uri = self.service.parse().with_context(invalid)?;
        Ok((url.host().with_context(invalid)?.to_owned(), url.port_u16().unwrap_or(80)))
    }

    /// Returns the addresses of the listed machines. Anyone may add entries to the list, so entries that are not
    /// addresses are skipped.
    pub async fn addresses(&self) -> Result<Vec<Ipv4Addr>> {
        Ok(self.source().entries().await?.iter().filter_map(|entry| address_of(entry)).collect())
    }

    /// Adds a machine to the token's list, in the format that classic swarm uses.
    pub async fn register(&self, address: Ipv4Addr) -> Result<()> {
        Ok(self.source().register(&format!("{address}:2376"), Duration::ZERO).await?)
    }

    /// Claims the right to bootstrap for the machine `id`, and returns whether that machine holds it. The call can
    /// safely be repeated.
    pub async fn claim(&self, id: &str) -> Result<bool> {
        let url = format!("{}?prevExist=false", self.claim_url());
        let (status, _, text) =
            fetch(Method::PUT, &url, Some(format!("value={id}")), None, REQUEST_TIMEOUT).await?;
        ensure!(matches!(status, 200 | 201 | 412), "{url} answered {status}: {}", text.trim());
        Ok(self.claimant().await?.as_deref() == Some(id))
    }

    /// Returns the id of the machine that has claimed the token.
    pub async fn claimant(&self) -> Result<Option<String>> {
        let url = self.claim_url();
        let (status, _, text) = fetch(Method::GET, &url, None, None, REQUEST_TIMEOUT).await?;
        let answer: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        match (status, answer["node"]["value"].as_str()) {
            (404, _) => Ok(None),
            (200, Some(id)) => Ok(Some(id.to_owned())),
            _ => bail!("{url} answered {status}: {}", text.trim()),
        }
    }

    fn claim_url(&self) -> String {
        format!("{}/{}/first-machine", self.service, self.id)
    }

    fn source(&self) -> Source {
        Source::Token { service: self.service.clone(), id: self.id.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_first_claim_holds_and_a_forgotten_token_grants_none() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let service = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(std::sync::Arc::new(kv_discovery::Service::new(None)).serve(listener));
        let token = Token::new(service.clone(), Source::new_token(&service).await.unwrap());
        assert_eq!(token.claimant().await.unwrap(), None);
        for (id, is_granted) in [("a", true), ("b", false), ("a", true)] {
            assert_eq!(token.claim(id).await.unwrap(), is_granted);
        }
        Token::new(service, "forgotten".into()).claim("a").await.unwrap_err();
    }
}

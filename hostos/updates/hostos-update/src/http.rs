//! Sends JSON requests over HTTP to the engine, fleetd and FleetLock servers.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use hostos_api::update::{ErrorBody, PROTOCOL_HEADER};
use reqwest::{Client, Method, RequestBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::host::Host;

const TIMEOUT: Duration = Duration::from_secs(20);
const ANSWER_LIMIT: usize = 8 << 20;

/// A client with the machine's certificate authorities. It honours the proxy variables.
pub(crate) fn remote() -> Result<Client> {
    Ok(machine_release::client_builder(hostos_trust::roots()).build()?)
}

/// A client for one server's JSON API.
pub(crate) struct Service<'a> {
    host: &'a Host,
    client: Client,
    name: String,
    base: String,
}

impl<'a> Service<'a> {
    pub(crate) fn at_url(host: &'a Host, url: &str) -> Result<Self> {
        Ok(Self { host, client: remote()?, name: url.to_owned(), base: url.trim_end_matches('/').to_owned() })
    }

    pub(crate) fn at_socket(host: &'a Host, socket: &str, base_path: &str) -> Result<Self> {
        let builder = machine_release::client_builder(std::iter::empty().collect());
        // No task runs between two calls that would notice a closed connection.
        let client = builder.no_proxy().pool_max_idle_per_host(0).unix_socket(host.path(socket)).build()?;
        Ok(Self { host, client, name: socket.to_owned(), base: format!("http://localhost{base_path}") })
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let body = self.host.runtime.block_on(self.exchange(self.request(Method::GET, path)))?;
        serde_json::from_slice(&body).with_context(|| format!("unexpected answer from {}", self.name))
    }

    pub(crate) fn send(&self, method: Method, path: &str, body: &impl Serialize) -> Result<()> {
        let request = self.request(method, path).header(PROTOCOL_HEADER, "true").json(body);
        self.host.runtime.block_on(self.exchange(request)).map(drop)
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.base)).timeout(TIMEOUT)
    }

    async fn exchange(&self, request: RequestBuilder) -> Result<Vec<u8>> {
        let silent = |error| {
            anyhow::anyhow!("{} does not answer: {}", self.name, anyhow::Error::new(error).root_cause())
        };
        let mut response = request.send().await.map_err(silent)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(silent)? {
            body.extend_from_slice(&chunk);
            ensure!(body.len() <= ANSWER_LIMIT, "the answer from {} is too long", self.name);
        }
        if response.status().is_success() {
            return Ok(body);
        }
        match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(error) => bail!(error.value),
            Err(_) => bail!("{} answers {}", self.name, response.status()),
        }
    }
}

//! Queries the metadata service. Requests are retried, since a machine may boot faster than its cloud's network comes
//! up.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use blocking_http::{Request, TcpConnection};
use serde_json::Value;

use crate::platform::Platform;

/// The metadata service's address, which is the same in every cloud.
const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::new(169, 254, 169, 254)), 80);
const TOKEN: &str = "X-aws-ec2-metadata-token";
const TOKEN_LIFE: (&str, &str) = ("X-aws-ec2-metadata-token-ttl-seconds", "300");
const MAX_KEYS: usize = 64;
const MAX_RESPONSE: u64 = 4 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the metadata could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// The service did not respond in time.
    #[error("the metadata service of {platform} did not answer within {} s", limit.as_secs())]
    Silent {
        /// The cloud's name.
        platform: &'static str,
        /// The timeout that expired.
        limit: Duration,
        /// The error of the last attempt.
        #[source]
        source: io::Error,
    },
    /// An invalid response.
    #[error("the metadata service of {platform} answered {path} with {what}")]
    Answer {
        /// The cloud's name.
        platform: &'static str,
        /// The requested path.
        path: String,
        /// The response's status, or a description of the problem.
        what: String,
    },
}

/// A cloud's metadata about a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The machine's instance id in the cloud.
    pub instance: String,
    /// The machine's host name.
    pub hostname: String,
    /// Keys whose owners may log in, one `authorized_keys` line each.
    pub ssh_keys: Vec<String>,
    /// The machine's public address.
    pub public_ipv4: Option<IpAddr>,
    /// Address within the cloud.
    pub private_ipv4: Option<IpAddr>,
}

/// The metadata service of one cloud.
#[derive(Clone, Debug)]
pub struct Service {
    pub(crate) platform: Platform,
    address: SocketAddr,
    limit: Duration,
}

struct Response {
    status: u16,
    body: Vec<u8>,
}

impl Service {
    /// Creates a client for the service's standard address, which waits up to `limit` for the service.
    #[must_use]
    pub fn new(platform: Platform, limit: Duration) -> Self {
        Self { platform, address: ADDRESS, limit }
    }

    /// Overrides the service's address, for tests.
    #[must_use]
    pub fn at(mut self, address: SocketAddr) -> Self {
        self.address = address;
        self
    }

    /// The machine's user data, if it was given any.
    ///
    /// # Errors
    /// Fails if the service does not respond, or its response is invalid.
    pub fn user_data(&self) -> Result<Option<Vec<u8>>, MetadataError> {
        let path = match self.platform {
            Platform::DigitalOcean => "/metadata/v1/user-data",
            Platform::Hetzner => "/hetzner/v1/userdata",
            Platform::Ec2 => "/latest/user-data",
            Platform::OpenStack => "/openstack/latest/user_data",
        };
        let token = self.token()?;
        Ok(self.get(path, token.as_deref())?.filter(|data| !data.is_empty()))
    }

    /// Fetches the machine's names, addresses and ssh keys.
    ///
    /// # Errors
    /// Fails if the service does not respond, or its response is invalid.
    pub fn metadata(&self) -> Result<Metadata, MetadataError> {
        match self.platform {
            Platform::DigitalOcean => self.digitalocean(),
            Platform::Hetzner => self.hetzner(),
            Platform::Ec2 => self.ec2(),
            Platform::OpenStack => self.openstack(),
        }
    }

    fn digitalocean(&self) -> Result<Metadata, MetadataError> {
        let all = self.json("/metadata/v1.json")?;
        let address = |side: &str| {
            let text = all["interfaces"][side][0]["ipv4"]["ip_address"].as_str()?;
            text.parse().ok()
        };
        let keys = all["public_keys"].as_array().map(Vec::as_slice).unwrap_or_default();
        Ok(Metadata {
            instance: all["droplet_id"].as_u64().map(|id| id.to_string()).unwrap_or_default(),
            hostname: all["hostname"].as_str().unwrap_or_default().to_owned(),
            ssh_keys: keys.iter().filter_map(|key| Some(key.as_str()?.trim().to_owned())).collect(),
            public_ipv4: address("public"),
            private_ipv4: address("private"),
        })
    }

    fn openstack(&self) -> Result<Metadata, MetadataError> {
        let all = self.json("/openstack/latest/meta_data.json")?;
        // Only the service's EC2-compatible API has the addresses.
        let address = |name: &str| {
            let body = self.get(&format!("/latest/meta-data/{name}"), None).ok()??;
            String::from_utf8_lossy(&body).trim().parse().ok()
        };
        let keys = all["public_keys"].as_object().into_iter().flat_map(|keys| keys.values());
        Ok(Metadata {
            instance: all["uuid"].as_str().unwrap_or_default().to_owned(),
            hostname: all["hostname"].as_str().unwrap_or_default().to_owned(),
            ssh_keys: keys.filter_map(|key| Some(key.as_str()?.trim().to_owned())).collect(),
            public_ipv4: address("public-ipv4"),
            private_ipv4: address("local-ipv4"),
        })
    }

    fn hetzner(&self) -> Result<Metadata, MetadataError> {
        let text = |name: &str| self.text(&format!("/hetzner/v1/metadata/{name}"), None);
        Ok(Metadata {
            instance: text("instance-id")?,
            hostname: text("hostname")?,
            ssh_keys: serde_json::from_str(&text("public-keys")?).unwrap_or_default(),
            public_ipv4: text("public-ipv4")?.parse().ok(),
            private_ipv4: self.hetzner_private_addresses()?.first().copied(),
        })
    }

    /// Fetches a Hetzner server's private addresses. The response is a YAML list with one `ip:` per network.
    pub(crate) fn hetzner_private_addresses(&self) -> Result<Vec<IpAddr>, MetadataError> {
        let text = self.text("/hetzner/v1/metadata/private-networks", None)?;
        let values = text.lines().filter_map(|line| line.trim_start_matches(['-', ' ']).strip_prefix("ip:"));
        Ok(values.filter_map(|value| value.trim().parse().ok()).collect())
    }

    fn ec2(&self) -> Result<Metadata, MetadataError> {
        let token = self.token()?;
        let text = |name: &str| self.text(&format!("/latest/meta-data/{name}"), token.as_deref());
        let mut ssh_keys = Vec::new();
        // Lines such as `0=name`.
        for line in text("public-keys/")?.lines().take(MAX_KEYS) {
            let number = line.split('=').next().unwrap_or_default();
            let key = text(&format!("public-keys/{number}/openssh-key"))?;
            if !key.is_empty() {
                ssh_keys.push(key);
            }
        }
        Ok(Metadata {
            instance: text("instance-id")?,
            hostname: text("hostname")?,
            ssh_keys,
            public_ipv4: text("public-ipv4")?.parse().ok(),
            private_ipv4: text("local-ipv4")?.parse().ok(),
        })
    }

    /// Fetches EC2's session token. Returns `None` if the service does not use tokens.
    pub(crate) fn token(&self) -> Result<Option<String>, MetadataError> {
        if self.platform != Platform::Ec2 {
            return Ok(None);
        }
        let path = "/latest/api/token";
        let answer = self.request("PUT", path, &[TOKEN_LIFE])?;
        match answer.status {
            200 => Ok(Some(String::from_utf8_lossy(&answer.body).trim().to_owned())),
            403..=405 => Ok(None),
            status => Err(self.wrong(path, status.to_string())),
        }
    }

    /// Fetches a value as text. A missing value gives an empty string.
    pub(crate) fn text(&self, path: &str, token: Option<&str>) -> Result<String, MetadataError> {
        Ok(String::from_utf8_lossy(&self.get(path, token)?.unwrap_or_default()).trim().to_owned())
    }

    pub(crate) fn json(&self, path: &str) -> Result<Value, MetadataError> {
        let text = self.get(path, None)?.unwrap_or_default();
        serde_json::from_slice(&text).map_err(|error| self.wrong(path, format!("invalid JSON: {error}")))
    }

    /// Fetches a value. Returns `None` if it does not exist.
    fn get(&self, path: &str, token: Option<&str>) -> Result<Option<Vec<u8>>, MetadataError> {
        let headers: Vec<(&str, &str)> = token.map(|token| (TOKEN, token)).into_iter().collect();
        let answer = self.request("GET", path, &headers)?;
        match answer.status {
            200 => Ok(Some(answer.body)),
            204 | 404 => Ok(None),
            status => Err(self.wrong(path, status.to_string())),
        }
    }

    /// Retries until there is a response that is not a server error.
    fn request(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> Result<Response, MetadataError> {
        let start = Instant::now();
        let mut pause = Duration::from_millis(50);
        loop {
            let left = self.limit.saturating_sub(start.elapsed());
            let last = match self.send(method, path, headers, REQUEST_TIMEOUT.min(left)) {
                Ok(answer) if answer.status < 500 && answer.status != 429 => return Ok(answer),
                Ok(answer) => io::Error::other(format!("status {}", answer.status)),
                Err(error) => error,
            };
            if start.elapsed() + pause >= self.limit {
                let platform = self.platform.name();
                let limit = self.limit;
                return Err(MetadataError::Silent { platform, limit, source: last });
            }
            tracing::debug!(path, error = %last, "asking the metadata service again");
            thread::sleep(pause);
            pause = (pause * 2).min(Duration::from_secs(2));
        }
    }

    fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        limit: Duration,
    ) -> io::Result<Response> {
        let host = self.address.ip().to_string();
        let request = headers
            .iter()
            .fold(Request::new(method, &host, path), |it, (name, value)| it.header(name, value));
        let response =
            request.send(TcpConnection::connect(&host, self.address.port(), Instant::now() + limit)?, &[])?;
        Ok(Response { status: response.status, body: response.into_bytes(MAX_RESPONSE)? })
    }

    pub(crate) fn wrong(&self, path: &str, what: String) -> MetadataError {
        MetadataError::Answer { platform: self.platform.name(), path: path.to_owned(), what }
    }
}

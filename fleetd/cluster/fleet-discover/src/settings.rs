//! The discovery settings file, which is the same on all machines.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use discovery_core::Managers;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::Token;

const FORMAT: u32 = 1;

/// What a machine needs to find its cluster.
#[derive(Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Settings {
    format: u32,
    /// The cluster's name, in the form of a host name.
    pub cluster: String,
    /// The secret of the cluster's worker token.
    pub secret: [u8; 16],
    /// The time at which the secret expires, in seconds since 1970.
    pub expires: i64,
    /// How many managers a new cluster gets. Without a token, the managers are the first entries of `addresses`.
    pub managers: usize,
    /// The addresses at which to look for other machines.
    pub addresses: Vec<Ipv4Addr>,
    /// A discovery token that lists further addresses.
    pub token: Option<Token>,
    /// The fingerprint of the CA, if the cluster exists already.
    pub authority: Option<String>,
}

impl Settings {
    /// Creates settings with a new secret. The caller must still add addresses or a token.
    #[must_use]
    pub fn new(cluster: String, managers: usize, expires: i64) -> Self {
        let secret = rand::random();
        Self {
            format: FORMAT,
            cluster,
            secret,
            expires,
            managers,
            addresses: Vec::new(),
            token: None,
            authority: None,
        }
    }

    /// Reads and checks a file.
    pub fn load(path: &Path) -> Result<Self> {
        let read = || {
            let value: serde_json::Value = serde_json::from_slice(&std::fs::read(path)?)?;
            ensure!(value["format"].as_u64() <= Some(FORMAT.into()), "a newer rmachine wrote it");
            let settings: Self = serde_json::from_value(value)?;
            settings.check().map(|()| settings)
        };
        read().with_context(|| format!("could not use {}", path.display()))
    }

    /// Fails if these settings cannot produce a cluster.
    pub fn check(&self) -> Result<()> {
        if self.authority.is_some() {
            return Ok(());
        }
        ensure!(self.managers > 0, "a new cluster needs at least 1 manager");
        ensure!(
            self.token.is_some() || self.addresses.len() >= self.managers,
            "{} managers need as many addresses, and the list has {}",
            self.managers,
            self.addresses.len()
        );
        Ok(())
    }

    /// Returns whether the secret has expired according to the local clock. This is only an estimate, because the
    /// managers use their own clocks when they admit a machine.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        OffsetDateTime::now_utc().unix_timestamp() >= self.expires
    }

    pub(crate) fn eligible_managers(&self) -> Managers {
        match self.token {
            Some(_) => Managers::First(self.managers),
            None => Managers::Listed(self.addresses.iter().copied().take(self.managers).collect()),
        }
    }
}

/// The address in an entry of a discovery list: `ADDRESS`, `ADDRESS:PORT` or etcd's `NAME=URL`.
#[must_use]
pub fn address_of(entry: &str) -> Option<Ipv4Addr> {
    let url = entry.rsplit_once('=').map_or(entry, |(_, url)| url);
    let host = url.split_once("://").map_or(url, |(_, host)| host);
    host.parse::<SocketAddrV4>().map(|socket| *socket.ip()).or_else(|_| host.parse()).ok()
}

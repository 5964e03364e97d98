//! The reads and writes that an administrator's workstation makes in keys that belong to the daemons, so that the
//! workstation need not know those keys.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use fleet_join::Issued;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::hosted::{defaults, updates};
use crate::restore::keys::{APPLICATIONS, REVOKED, SETTINGS, SSH_ACCOUNTS, TWO_MANAGERS_UPDATE, removed_id};
use crate::rules::{CLOSED_PREFIXES, CONFINED_WORKERS, OPEN_PREFIXES};

/// The key that has the request for a new ingress network, while a workstation replaces that network.
const NEXT_INGRESS: &str = "/_rmachine/cluster/next-ingress";

impl Cluster {
    /// Returns the ids of the machines that the fleet has removed.
    pub async fn removed_machines(&self) -> Result<Vec<String>> {
        let settings = self.client().get_prefix(SETTINGS).await?.kvs;
        let ids = settings.iter().filter_map(|pair| removed_id(str::from_utf8(&pair.key).ok()?));
        Ok(ids.map(str::to_owned).collect())
    }

    /// Sets or deletes the account in which a machine authorises the administrators' ssh keys.
    pub async fn set_ssh_account(&self, machine: &str, account: Option<String>) -> Result<()> {
        let key = format!("{SSH_ACCOUNTS}{machine}");
        match account {
            Some(account) => self.client().put(key, account).await?,
            None => self.client().delete(key).await?,
        };
        Ok(())
    }

    /// Returns the records of the applications' certificates, the oldest first.
    pub async fn applications<T: DeserializeOwned>(&self) -> Result<Vec<T>> {
        let mut stored = self.client().get_prefix(APPLICATIONS).await?.kvs;
        stored.sort_by_key(|pair| pair.create_revision);
        let parse = |pair: &kv_client::KeyValue| {
            serde_json::from_slice(&pair.value)
                .with_context(|| format!("the key {} is damaged", pair.key.escape_ascii()))
        };
        stored.iter().map(parse).collect()
    }

    /// Records an application's certificate under its serial number.
    pub async fn add_application(&self, serial: &str, record: &impl Serialize) -> Result<()> {
        Ok(self
            .client()
            .put(format!("{APPLICATIONS}{serial}"), serde_json::to_vec(record)?)
            .await
            .map(drop)?)
    }

    /// Returns the serial numbers of the revoked certificates.
    pub async fn revoked_serials(&self) -> Result<BTreeSet<String>> {
        self.names_below(REVOKED).await
    }

    pub async fn revoke_certificate(&self, issued: &Issued) -> Result<()> {
        let key = format!("{REVOKED}{}", issued.serial);
        Ok(self.client().put(key, serde_json::to_vec(issued)?).await.map(drop)?)
    }

    /// Returns the prefixes that workers and readers cannot use.
    pub async fn closed_prefixes(&self) -> Result<BTreeSet<String>> {
        self.names_below(CLOSED_PREFIXES).await
    }

    pub async fn close_prefix(&self, prefix: &str) -> Result<()> {
        Ok(self.client().put(format!("{CLOSED_PREFIXES}{prefix}"), "").await.map(drop)?)
    }

    /// Returns whether units that workers submit run only on workers.
    pub async fn are_workers_confined(&self) -> Result<bool> {
        Ok(self.client().get(CONFINED_WORKERS).await?.is_some())
    }

    pub async fn confine_workers(&self) -> Result<()> {
        Ok(self.client().put(CONFINED_WORKERS, "").await.map(drop)?)
    }

    /// Returns whether workers can write only the [open prefixes](Self::open_prefixes), besides their reports.
    pub async fn are_keys_closed(&self) -> Result<bool> {
        Ok(self.client().get(CLOSED_PREFIXES).await?.is_some())
    }

    pub async fn close_keys(&self) -> Result<()> {
        self.close_prefix("").await
    }

    /// Returns the prefixes that workers can still write once the keys are closed.
    pub async fn open_prefixes(&self) -> Result<BTreeSet<String>> {
        self.names_below(OPEN_PREFIXES).await
    }

    pub async fn open_prefix(&self, prefix: &str) -> Result<()> {
        Ok(self.client().put(format!("{OPEN_PREFIXES}{prefix}"), "").await.map(drop)?)
    }

    /// Returns whether the machines give themselves the [`defaults`].
    pub async fn has_machine_defaults(&self) -> Result<bool> {
        Ok(self.client().get(defaults::KEY).await?.is_some())
    }

    pub async fn set_machine_defaults(&self) -> Result<()> {
        Ok(self.client().put(defaults::KEY, "").await.map(drop)?)
    }

    /// Returns the cluster's settings for automatic [`updates`], or null if it has none.
    pub async fn update_settings(&self) -> Result<serde_json::Value> {
        let stored = self.client().get(updates::KEY).await?;
        Ok(stored.and_then(|pair| serde_json::from_slice(&pair.value).ok()).unwrap_or_default())
    }

    pub async fn set_update_settings(&self, settings: Option<&serde_json::Value>) -> Result<()> {
        let text = settings.map(ToString::to_string).unwrap_or_default();
        Ok(self.client().put(updates::KEY, text).await.map(drop)?)
    }

    /// Returns whether either of exactly two managers may restart for an update, although the store then pauses.
    pub async fn do_two_managers_update(&self) -> Result<bool> {
        Ok(self.client().get(TWO_MANAGERS_UPDATE).await?.is_some())
    }

    pub async fn let_two_managers_update(&self) -> Result<()> {
        Ok(self.client().put(TWO_MANAGERS_UPDATE, "").await.map(drop)?)
    }

    /// Returns the request for an ingress network that a workstation has yet to create.
    pub async fn next_ingress(&self) -> Result<Option<serde_json::Value>> {
        let stored = self.client().get(NEXT_INGRESS).await?;
        let parsed = stored.map(|pair| serde_json::from_slice(&pair.value)).transpose();
        parsed.with_context(|| format!("the key {NEXT_INGRESS} is damaged"))
    }

    pub async fn set_next_ingress(&self, request: Option<&serde_json::Value>) -> Result<()> {
        match request {
            Some(request) => self.client().put(NEXT_INGRESS, request.to_string()).await?,
            None => self.client().delete(NEXT_INGRESS).await?,
        };
        Ok(())
    }

    async fn names_below(&self, prefix: &'static str) -> Result<BTreeSet<String>> {
        let pairs = self.client().get_prefix(prefix).await?.kvs;
        Ok(pairs.iter().map(|pair| String::from_utf8_lossy(&pair.key[prefix.len()..]).into_owned()).collect())
    }
}

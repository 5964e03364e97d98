//! A [`ServerDriver`] whose record has the layout of [`DropletConfig`], which earlier releases and scripts read.

use std::net::IpAddr;
use std::time::Duration;

use machine_cloud::credentials::Secrets;
use machine_cloud::{ClusterNetwork, ServerDriver, Timing, stored_settings};
use machine_core::driver::{Driver, DriverError, MachineDir, Session, SshEndpoint};
use machine_core::firewall::Rules;
use machine_driver::CreateRequest;
use machine_types::{MachineName, State};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::config::{Adopted, DropletConfig};
use crate::provider::{DropletProvider, REGION};

const CLUSTER_NETWORK: &str = "ClusterNetwork";
const PRIVATE_ADDRESS: &str = "PrivateIPAddress";

/// The driver of a machine that is a droplet.
pub struct DigitalOceanDriver {
    server: ServerDriver,
    /// The record as it was loaded, including the keys that only docker-machine knows.
    record: Value,
}

impl DigitalOceanDriver {
    /// Creates the driver of a droplet. If `token` is `None`, the token is read from the environment when needed.
    #[must_use]
    pub fn new(config: DropletConfig, token: Option<String>) -> Self {
        Self::with_record(json!(config), DropletProvider::new(config, token))
    }

    /// Loads the driver from its part of `config.json`.
    ///
    /// # Errors
    /// Fails if `data` does not describe a droplet.
    pub fn load(data: Value) -> Result<Self, DriverError> {
        Self::load_with_token(data, None)
    }

    /// Sets the driver's timeouts.
    #[must_use]
    pub fn with_timing(self, timing: Timing) -> Self {
        Self { server: self.server.with_timing(timing), ..self }
    }

    pub(crate) fn load_with_token(data: Value, token: Option<String>) -> Result<Self, DriverError> {
        let invalid = |error| DriverError::failed("config.json does not describe a droplet").source(error);
        let config = DropletConfig::deserialize(&data).map_err(invalid)?;
        let mut provider = DropletProvider::new(config, token);
        provider.cluster_network = Option::deserialize(&data[CLUSTER_NETWORK]).map_err(invalid)?;
        provider.adopted = Adopted::deserialize(&data).ok();
        Ok(Self::with_record(data, provider))
    }

    pub(crate) fn for_create(
        provider: DropletProvider,
        request: &CreateRequest<'_>,
        secrets: Secrets,
    ) -> Self {
        let mut record = json!(provider.config);
        if let Some(network) = &provider.cluster_network {
            record[CLUSTER_NETWORK] = json!(network);
        }
        Self { server: ServerDriver::new(crate::NAME, provider, request, json!({}), secrets), record }
    }

    fn with_record(record: Value, provider: DropletProvider) -> Self {
        let config = &provider.config;
        let server = json!({
            "IPAddress": config.ip_address,
            PRIVATE_ADDRESS: record[PRIVATE_ADDRESS].as_str().unwrap_or_default(),
            "SSHUser": config.ssh_user,
            "SSHPort": config.ssh_port,
            "ProviderId": (config.droplet_id != 0).then(|| config.droplet_id.to_string()),
            "ProviderSettings": {},
        });
        let server =
            ServerDriver::load(crate::NAME, provider, server).expect("these are the fields of a server");
        Self { server, record }
    }
}

impl Driver for DigitalOceanDriver {
    fn name(&self) -> &'static str {
        crate::NAME
    }

    fn data(&self) -> Value {
        let mut record = self.record.clone();
        record["IPAddress"] = self.address().unwrap_or_default().into();
        record["DropletID"] = self.server.server_id().and_then(|id| id.parse().ok()).unwrap_or(0_u64).into();
        if let Some(address) = self.private_address() {
            record[PRIVATE_ADDRESS] = address.into();
        }
        if let Some(region) = stored_settings(&self.server.data()).and_then(|settings| settings.get(REGION)) {
            record[REGION] = region.clone();
        }
        record
    }

    fn certificate_names(&self) -> Vec<String> {
        ["localhost".into(), "127.0.0.1".into()].into_iter().chain(self.address()).collect()
    }

    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.check(session)
    }

    fn allocate(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.allocate(session)
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.start(session)
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.wait_ready(session)
    }

    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.stop(session)
    }

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.kill(session)
    }

    fn check_removal(&self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.check_removal(session)
    }

    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.server.remove(session)
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        self.server.create(session, ignition)
    }

    fn state(&self, machine: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        self.server.state(machine, limit)
    }

    fn address(&self) -> Option<String> {
        self.server.address()
    }

    fn manages_firewall(&self) -> bool {
        self.server.manages_firewall()
    }

    fn set_cluster_peers(&self, session: &Session<'_>, members: &[IpAddr]) -> Result<(), DriverError> {
        self.server.set_cluster_peers(session, members)
    }

    fn cluster_network(&self) -> Option<&MachineName> {
        self.server.cluster_network()
    }

    fn can_add_cluster_firewall(&self) -> bool {
        self.server.can_add_cluster_firewall()
    }

    fn add_cluster_firewall(
        &mut self,
        session: &Session<'_>,
        cluster: &MachineName,
        members: &[IpAddr],
        open: &Rules,
    ) -> Result<(), DriverError> {
        self.server.add_cluster_firewall(session, cluster, members, open)?;
        self.record[CLUSTER_NETWORK] = json!(ClusterNetwork::of(crate::NAME, cluster));
        Ok(())
    }

    fn firewall_rules(&self, session: &Session<'_>) -> Result<Rules, DriverError> {
        self.server.firewall_rules(session)
    }

    fn change_firewall(&self, session: &Session<'_>, add: &Rules, remove: &Rules) -> Result<(), DriverError> {
        self.server.change_firewall(session, add, remove)
    }

    fn private_address(&self) -> Option<String> {
        self.server.private_address()
    }

    fn login_user(&self) -> &str {
        self.server.login_user()
    }

    fn has_own_ssh(&self) -> bool {
        self.server.has_own_ssh()
    }

    fn engine_url(&self) -> Option<String> {
        self.server.engine_url()
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        self.server.ssh()
    }
}

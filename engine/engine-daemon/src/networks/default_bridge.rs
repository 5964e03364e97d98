//! The predefined networks: `host`, `none` and the default `bridge`.

use std::net::IpAddr;

use engine_api::network::Ipam;
use engine_core::{Error, Result};
use engine_host::{clock, random};
use engine_net::dual_stack::model::{Network, Pool};
use engine_net::dual_stack::{Subnet, bridge, ipam};
use engine_options::Config;

use super::{NetRecord, Networks, host_address, shown_pool};

impl Networks {
    pub(super) fn make_predefined(&self, config: &Config) -> Result<()> {
        let mut fresh = Vec::new();
        for (name, driver) in [("host", "host"), ("none", "null")] {
            if self.find(name).is_err() {
                fresh.push(NetRecord {
                    id: random::id(),
                    name: name.into(),
                    created: clock::now(),
                    driver: driver.into(),
                    ipam: Ipam { driver: "default".into(), options: None, config: Vec::new() },
                    ..NetRecord::default()
                });
            }
        }
        let old = self.find("bridge").ok();
        if config.bridge.as_deref() == Some("none") {
            if let Some(old) = old {
                self.table().remove(&old.id);
            }
        } else {
            let record = self.default_bridge(config, old.clone())?;
            if old.as_ref() != Some(&record) {
                fresh.push(record);
            }
        }
        self.keep_predefined(fresh);
        Ok(())
    }

    /// Stores the predefined networks. A failure is tolerated, because these networks can be recreated, and the engine
    /// must start on a full disk so that users can remove images.
    fn keep_predefined(&self, records: Vec<NetRecord>) {
        if records.is_empty() {
            return;
        }
        if let Err(error) = self.save(&records) {
            tracing::warn!(%error, "the records of the predefined networks are not kept");
        }
        self.table().extend(records.into_iter().map(|record| (record.id.clone(), record)));
    }

    /// Builds the default bridge network from the daemon's settings.
    fn default_bridge(&self, config: &Config, old: Option<NetRecord>) -> Result<NetRecord> {
        let pool = self.default_pool(config, old.as_ref())?;
        let pool6 = config.ipv6.then(|| self.default_pool6(config, old.as_ref())).transpose()?;
        let name = config.bridge.clone().unwrap_or_else(|| "docker0".into());
        let yes = |on: bool| on.to_string();
        let options = [
            ("com.docker.network.bridge.default_bridge", "true".to_owned()),
            ("com.docker.network.bridge.enable_icc", yes(config.icc)),
            ("com.docker.network.bridge.enable_ip_masquerade", yes(config.ip_masq)),
            ("com.docker.network.bridge.host_binding_ipv4", config.ip.to_string()),
            ("com.docker.network.bridge.name", name.clone()),
            ("com.docker.network.driver.mtu", config.mtu.to_string()),
        ];
        let id = old.as_ref().map_or_else(random::id, |o| o.id.clone());
        let shown = |pool: &Pool| {
            let mut shown = shown_pool(pool, None);
            shown.auxiliary.extend(pool.auxiliary.iter().map(|(name, a)| (name.clone(), a.to_string())));
            shown
        };
        let config_shown = [Some(&pool), pool6.as_ref()].into_iter().flatten().map(shown).collect();
        Ok(NetRecord {
            created: old.map_or_else(clock::now, |o| o.created),
            net: Network {
                id: id.clone(),
                name: "bridge".into(),
                bridge: name,
                pool: Some(pool),
                pool6,
                mtu: config.mtu,
                icc: config.icc,
                masquerade: config.ip_masq,
                host_address: host_address(config.ip),
                foreign_bridge: config.bridge.is_some(),
                ..Network::default()
            },
            id,
            name: "bridge".into(),
            driver: "bridge".into(),
            ipam: Ipam { driver: "default".into(), options: None, config: config_shown },
            options: options.into_iter().map(|(k, v)| (k.to_owned(), v)).collect(),
            ..NetRecord::default()
        })
    }

    fn default_pool(&self, config: &Config, old: Option<&NetRecord>) -> Result<Pool> {
        let (subnet, gateway) = match (&config.bip, &config.bridge) {
            (Some(bip), _) => bridge_address(bip)?,
            (None, Some(name)) => {
                let addresses = bridge::addresses(name)?;
                let (address, prefix) = addresses
                    .into_iter()
                    .find(|(address, _)| address.is_ipv4())
                    .ok_or_else(|| Error::bad(format!("bridge {name} has no IPv4 address")))?;
                (Subnet::new(address, prefix), address)
            }
            (None, None) => self.default_subnet(old)?,
        };
        let range = config.fixed_cidr.as_deref().map(subnet_of).transpose()?;
        with_router(Pool::new(subnet, Some(gateway), range), config.default_gateways[0])
    }

    /// Chooses the default bridge's subnet, and returns it with its gateway address. In order of preference, the subnet
    /// is that of an existing docker0, the previous subnet, or the first free subnet.
    fn default_subnet(&self, old: Option<&NetRecord>) -> Result<(Subnet, IpAddr)> {
        let there = bridge::addresses("docker0").unwrap_or_default();
        if let Some((address, prefix)) = there.into_iter().find(|(address, _)| address.is_ipv4()) {
            return Ok((Subnet::new(address, prefix), address));
        }
        self.kept_or_new(old.and_then(|o| o.net.pool.as_ref()), false)
    }

    /// Chooses the default bridge's IPv6 pool: `--bip6`, then `--fixed-cidr-v6`, then the bridge's current or previous
    /// subnet, then a free subnet.
    fn default_pool6(&self, config: &Config, old: Option<&NetRecord>) -> Result<Pool> {
        let fixed = config.fixed_cidr6.as_deref().map(subnet_of).transpose()?;
        let there = config.bridge.as_ref().map(|name| bridge::addresses(name)).transpose()?;
        let there = there.into_iter().flatten().find(|(address, _)| address.is_ipv6());
        let pool = match (&config.bip6, there, fixed) {
            (Some(bip), _, range) => {
                let (subnet, gateway) = bridge_address(bip)?;
                Pool::new(subnet, Some(gateway), range)
            }
            (None, Some((address, prefix)), range) => {
                Pool::new(Subnet::new(address, prefix), Some(address), range)
            }
            (None, None, Some(subnet)) => Pool::new(subnet, None, None),
            (None, None, None) => {
                let (subnet, gateway) = self.kept_or_new(old.and_then(|o| o.net.pool6.as_ref()), true)?;
                Pool::new(subnet, Some(gateway), None)
            }
        };
        with_router(pool, config.default_gateways[1])
    }

    fn kept_or_new(&self, old: Option<&Pool>, ipv6: bool) -> Result<(Subnet, IpAddr)> {
        if let Some((subnet, gateway)) = old.and_then(|pool| Some((pool.subnet, pool.gateway?))) {
            return Ok((subnet, gateway));
        }
        let subnet = ipam::pick_subnet(&self.sources, &self.used()?, ipv6)?;
        let gateway = Pool::new(subnet, None, None).gateway;
        Ok((subnet, gateway.ok_or_else(|| Error::bad(format!("{subnet} has no room for a bridge")))?))
    }
}

fn bridge_address(text: &str) -> Result<(Subnet, IpAddr)> {
    Subnet::parse_with_address(text)
        .map_err(|_| Error::bad(format!("failed to parse bridge address {text:?}: invalid CIDR address")))
}

fn subnet_of(text: &str) -> Result<Subnet> {
    text.parse().map_err(|_| Error::bad(format!("invalid CIDR address: {text}")))
}

/// Applies `--default-gateway` to a pool. Docker lists that gateway among the auxiliary addresses.
fn with_router(mut pool: Pool, router: Option<IpAddr>) -> Result<Pool> {
    let Some(router) = router else { return Ok(pool) };
    let name = if pool.subnet.is_ipv6() { "DefaultGatewayIPv6" } else { "DefaultGatewayIPv4" };
    if !pool.subnet.contains(router) {
        return Err(Error::forbidden(format!(
            "auxiliary address: ({name}:{router}) must belong to the master pool: {}",
            pool.subnet
        )));
    }
    pool.auxiliary.insert(name.to_owned(), router);
    Ok(pool)
}

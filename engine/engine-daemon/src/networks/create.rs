//! Creates a network by validating the request and allocating its addresses.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use engine_api::network::{Ipam, IpamPool, NetworkCreate};
use engine_core::{Error, Result, names};
use engine_host::{clock, random};
use engine_net::dual_stack::model::{Network, Pool};
use engine_net::dual_stack::{NetError, Subnet, bridge, ipam};

use super::editor::Editor;
use super::{NetRecord, Role, host_address, shown_pool};

impl Editor<'_> {
    pub(crate) fn create(&self, request: &NetworkCreate) -> Result<NetRecord> {
        if request.scope == "swarm" && request.driver != "overlay" {
            return Err(Error::forbidden("cannot create a swarm scoped network when swarm is not active"));
        }
        self.create_as(random::id(), Role::Local, request)
    }

    /// Creates a bridge network with a given id.
    pub(crate) fn create_as(&self, id: String, role: Role, request: &NetworkCreate) -> Result<NetRecord> {
        let config = self.config;
        let mut request = request.clone();
        for (key, value) in config.network_opts.get("bridge").into_iter().flatten() {
            request.options.entry(key.clone()).or_insert_with(|| value.clone());
        }
        let request = &request;
        check_create(request)?;
        if self.has_name(&request.name) {
            return Err(Error::conflict(format!("network with name {} already exists", request.name)));
        }
        let option =
            |key: &str| request.options.get(&format!("com.docker.network.{key}")).map(String::as_str);
        let is_on = |key: &str| option(key).is_none_or(is_true);
        let pool = request
            .enable_ipv4
            .unwrap_or_else(|| is_on("enable_ipv4"))
            .then(|| self.pool_for(request, false))
            .transpose()?;
        let ipv6 = request.enable_ipv6 || option("enable_ipv6").is_some_and(is_true);
        let pool6 = ipv6.then(|| self.pool_for(request, true)).transpose()?;
        if pool.is_none() && pool6.is_none() {
            return Err(Error::bad("IPv4 or IPv6 must be enabled"));
        }
        let mtu = option("driver.mtu").and_then(|m| m.parse().ok()).unwrap_or(config.mtu);
        let mut net = Network {
            id: id.clone(),
            name: request.name.clone(),
            bridge: option("bridge.name").map_or_else(|| format!("br-{}", names::short(&id)), str::to_owned),
            mtu,
            internal: request.internal,
            icc: is_on("bridge.enable_icc"),
            masquerade: is_on("bridge.enable_ip_masquerade"),
            host_address: option("bridge.host_binding_ipv4")
                .and_then(|a| a.parse().ok())
                .or(host_address(config.ip)),
            embedded_dns: true,
            foreign_bridge: false,
            pool,
            pool6,
        };
        if let Some(other) = self.all().values().find(|n| n.is_bridge() && n.net.bridge == net.bridge) {
            return Err(Error::forbidden(format!(
                "cannot create network {id} ({0}): conflicts with network {1} ({0}): networks have same bridge name",
                net.bridge, other.id
            )));
        }
        let existing = bridge::is_bridge(&net.bridge)?;
        if existing == Some(false) {
            return Err(Error::bad(format!("existing interface {} is not a bridge", net.bridge)));
        }
        let shown = net.pools().map(|p| shown_pool(p, requested_pool(request, p.subnet.is_ipv6()))).collect();
        let is_isolated = |family: &str| option(&format!("bridge.gateway_mode_{family}")) == Some("isolated");
        if is_isolated("ipv4") || option("bridge.inhibit_ipv4").is_some_and(is_true) {
            net.pool.iter_mut().for_each(Pool::take_gateway_off_bridge);
        }
        if is_isolated("ipv6") {
            net.pool6.iter_mut().for_each(Pool::take_gateway_off_bridge);
        }
        let chosen = |ipv6| requested_pool(request, ipv6).filter(|pool| !pool.subnet.is_empty());
        let ipam = request.ipam.clone().unwrap_or_default();
        let record = NetRecord {
            id,
            name: request.name.clone(),
            created: clock::now(),
            driver: "bridge".into(),
            role,
            ipam: Ipam {
                driver: if ipam.driver.is_empty() { "default".into() } else { ipam.driver },
                options: ipam.options,
                config: shown,
            },
            internal: request.internal,
            own_subnet: chosen(false).is_some(),
            own_subnet6: chosen(true).is_some(),
            keeps_bridge: existing.is_some(),
            attachable: request.attachable,
            options: request.options.clone(),
            labels: request.labels.clone(),
            net,
        };
        self.add(&record)?;
        self.forward(config);
        Ok(record)
    }

    /// Creates the address pool of one address family.
    fn pool_for(&self, request: &NetworkCreate, ipv6: bool) -> Result<Pool> {
        let config = requested_pool(request, ipv6);
        if config.is_some_and(|c| {
            c.subnet.is_empty() && !(c.gateway.is_empty() && c.ip_range.is_empty() && c.auxiliary.is_empty())
        }) {
            return Err(Error::bad("Invalid subnet  : invalid CIDR address: "));
        }
        let Some(config) = config.filter(|c| !c.subnet.is_empty()) else {
            return Ok(Pool::new(ipam::pick_subnet(&self.sources, &self.used()?, ipv6)?, None, None));
        };
        let subnet = |text: &str| {
            text.parse::<Subnet>()
                .map_err(|_| Error::bad(format!("Invalid subnet {text} : invalid CIDR address: {text}")))
        };
        let address = |text: &str| {
            text.parse::<IpAddr>().map_err(|_| Error::bad(format!("invalid ip address: {text}")))
        };
        let own = subnet(&config.subnet)?;
        if self.subnets().iter().any(|other| other.overlaps(own)) {
            return Err(NetError::PoolOverlaps.into());
        }
        let gateway = if config.gateway.is_empty() { None } else { Some(address(&config.gateway)?) };
        if let Some(outside) = gateway.filter(|g| !own.contains(*g)) {
            return Err(Error::bad(format!("no matching subnet for gateway {outside}")));
        }
        let range = if config.ip_range.is_empty() { None } else { Some(subnet(&config.ip_range)?) };
        if let Some(outside) = range.filter(|r| !own.overlaps(*r)) {
            return Err(Error::bad(format!(
                "invalid network config:\ninvalid ip-range {outside}: parent subnet {own} doesn't contain ip-range"
            )));
        }
        if let Some(larger) = range.filter(|r| r.prefix() < own.prefix()) {
            return Err(Error::bad(format!(
                "invalid network config:\ninvalid ip-range {larger}: CIDR block is bigger than its associated subnet {own}"
            )));
        }
        let mut pool = Pool::new(own, gateway, range);
        if let Some(gateway) = gateway.filter(|gateway| gateway.is_ipv4() && pool.is_reserved(*gateway)) {
            return Err(Error::forbidden(format!(
                "failed to allocate gateway ({gateway}): Address already in use"
            )));
        }
        for (name, text) in &config.auxiliary {
            let reserved = address(text)?;
            if !own.contains(reserved) {
                return Err(Error::forbidden(format!(
                    "auxiliary address: ({name}:{reserved}) must belong to the master pool: {own}"
                )));
            }
            if pool.gateway == Some(reserved) {
                return Err(Error::forbidden(format!(
                    "failed to allocate secondary ip address ({name}:{reserved}): Address already in use"
                )));
            }
            pool.auxiliary.insert(name.clone(), reserved);
        }
        Ok(pool)
    }
}

/// Returns the requested pool of one address family. A pool without a subnet counts as IPv4.
fn requested_pool(request: &NetworkCreate, ipv6: bool) -> Option<&IpamPool> {
    request.ipam.as_ref()?.config.iter().find(|pool| pool.subnet.contains(':') == ipv6)
}

const BOOLS: [&str; 12] = ["1", "t", "T", "TRUE", "true", "True", "0", "f", "F", "FALSE", "false", "False"];

fn is_true(value: &str) -> bool {
    BOOLS[..6].contains(&value)
}

/// Validates the values of the bridge options that the engine interprets.
fn check_options(options: &BTreeMap<String, String>) -> Result<()> {
    for key in ["enable_icc", "enable_ip_masquerade", "default_bridge", "inhibit_ipv4"] {
        let key = format!("com.docker.network.bridge.{key}");
        let Some(value) = options.get(&key) else { continue };
        if !BOOLS.contains(&value.as_str()) {
            return Err(Error::bad(format!(
                "failed to parse {key} value: {value} (strconv.ParseBool: parsing {value:?}: invalid syntax)"
            )));
        }
    }
    engine_core::network::firewall::source_address(options)?;
    let key = "com.docker.network.bridge.host_binding_ipv4";
    match options.get(key).filter(|value| value.parse::<Ipv4Addr>().is_err()) {
        Some(value) => Err(Error::bad(format!("failed to parse {key} value: {value} (nil ip)"))),
        None => Ok(()),
    }
}

/// Rejects the options of Docker's bridge driver that would have no effect here.
fn check_support(request: &NetworkCreate) -> Result<()> {
    for (key, value) in request.options.iter().filter(|(_, value)| !value.is_empty()) {
        let hint = match (key.strip_prefix("com.docker.network.").unwrap_or_default(), value.as_str()) {
            ("bridge.gateway_mode_ipv4" | "bridge.gateway_mode_ipv6", mode) => match mode {
                "nat" => continue,
                "isolated" if request.internal => continue,
                _ => "use nat, or isolated with --internal",
            },
            ("bridge.trusted_host_interfaces", _) => "publish ports with -p",
            ("host_ipv6", _) => "outgoing IPv6 packets get the address of the interface they leave by",
            _ => continue,
        };
        return Err(Error::bad(format!("{key}={value} is not supported: {hint}")));
    }
    Ok(())
}

fn check_create(request: &NetworkCreate) -> Result<()> {
    let name = request.name.as_str();
    if name.trim().is_empty() {
        return Err(Error::bad("invalid name: name is empty"));
    }
    if matches!(name, "bridge" | "host" | "none" | "default") {
        return Err(Error::forbidden(format!("operation is not permitted on predefined {name} network ")));
    }
    match request.driver.as_str() {
        "" | "bridge" => {}
        "host" => return Err(Error::forbidden("only one instance of \"host\" network is allowed")),
        "null" | "none" => {
            return Err(Error::forbidden("only one instance of \"null\" network is allowed"));
        }
        "overlay" => {
            return Err(Error { status: http::StatusCode::SERVICE_UNAVAILABLE, message: "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.".into() });
        }
        other => {
            return Err(Error::missing(format!("plugin \"{other}\" not found")));
        }
    }
    if request.config_only {
        return Err(Error {
            status: http::StatusCode::NOT_IMPLEMENTED,
            message: "configuration-only networks are not served: give each network its own options".into(),
        });
    }
    if let Some(from) = request.config_from.as_ref().map(|f| &f.network).filter(|n| !n.is_empty()) {
        return Err(Error::missing(format!("configuration network {from:?} does not exist")));
    }
    if request.ingress {
        return Err(Error::forbidden("Ingress network can only be global scope network"));
    }
    if let Some(driver) = request.ipam.as_ref().map(|i| i.driver.as_str())
        && !matches!(driver, "" | "default")
    {
        return Err(Error::missing(format!("plugin \"{driver}\" not found")));
    }
    for ipv6 in [false, true] {
        let pools = request.ipam.iter().flat_map(|ipam| &ipam.config);
        if pools.filter(|pool| !pool.subnet.is_empty() && pool.subnet.contains(':') == ipv6).count() > 1 {
            return Err(Error::forbidden("bridge driver doesn't support multiple subnets"));
        }
    }
    check_options(&request.options)?;
    check_support(request)?;
    if let Some(mtu) = request.options.get("com.docker.network.driver.mtu")
        && mtu.parse::<u32>().is_err()
    {
        return Err(Error::bad(format!(
            "failed to parse com.docker.network.driver.mtu value: {mtu} (strconv.Atoi: parsing {mtu:?}: invalid syntax)"
        )));
    }
    Ok(())
}

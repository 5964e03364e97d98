//! Blocks overlay traffic from hosts that are not swarm nodes. Reports when the overlays are unprotected or a sender's
//! packets are dropped.
//!
//! A node is any host with an address in one of this machine's overlays. With an ingress network, that includes every
//! node of the swarm. If the filter cannot be set up, the overlays still work.

use std::sync::Mutex;

use engine_core::{Error, Result};
use engine_net::dual_stack::Subnet;
use engine_net::dual_stack::overlay::SenderFilter;
use engine_node_api::Networks;
use engine_node_api::encryption::is_encrypted;
use engine_options::Config;
use engine_types::error::chain;

use super::lock;

/// The key in `--default-network-opt overlay=KEY=VALUE` that lists additional trusted senders.
const TRUSTED_OPTION: &str = "trusted-sources";

#[derive(Default)]
pub(crate) struct Filter {
    /// Whether the engine may manage firewall rules, according to `--iptables` and `--ip6tables`.
    enabled: bool,
    enabled6: bool,
    trusted: Vec<Subnet>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The desired filter. It starts as `None` so that the first update is always applied, whatever filter the previous
    /// engine process left in the kernel.
    desired: Option<SenderFilter>,
    /// The reason why the filter could not be installed.
    error: Option<String>,
}

impl Filter {
    pub(super) fn new(config: &Config) -> Result<Self> {
        let option = config.network_opts.get("overlay").and_then(|options| options.get(TRUSTED_OPTION));
        Ok(Self {
            enabled: config.firewall,
            enabled6: config.firewall6 && std::path::Path::new("/proc/sys/net/ipv6").exists(),
            trusted: parse_sources(option.map_or("", String::as_str))?,
            state: Mutex::default(),
        })
    }

    /// Updates the filter. Call it before creating a tunnel and after deleting one. Blocking.
    pub(super) fn update(&self, networks: &Networks) {
        let mut desired = SenderFilter::default();
        desired.trusted.clone_from(&self.trusted);
        desired.ipv6 = self.enabled6;
        for network in networks.networks.values().filter(|network| network.is_overlay()) {
            // An encrypted network has no VXLAN socket on the host.
            desired.tunnels.extend((!is_encrypted(network.vni)).then_some((network.port, network.vni)));
            desired.nodes.extend(network.endpoints.iter().filter(|it| !it.local).map(|it| it.host));
        }
        let mut state = lock(&self.state);
        if state.desired.as_ref() != Some(&desired) || state.error.is_some() {
            state.desired = Some(desired);
            self.write(&mut state);
        }
    }

    /// Restores the filter if another program has removed it. Blocking.
    pub(crate) fn heal(&self) {
        let mut state = lock(&self.state);
        if self.active(&state).is_some_and(|filter| !filter.is_installed().unwrap_or(false)) {
            self.write(&mut state);
        }
    }

    /// Returns the warning about the filter for `docker info`.
    pub(crate) fn warning(&self) -> Option<String> {
        let state = lock(&self.state);
        let desired = state.desired.as_ref()?;
        let (port, _) = desired.tunnels.first()?;
        let open = |reason: &str| {
            let warning = format!(
                "WARNING: Overlay networks accept packets from any host: {reason}. Allow {port}/udp from the swarm's nodes only"
            );
            (!desired.nodes.is_empty()).then_some(warning)
        };
        if let Some(error) = &state.error {
            return open(error);
        }
        if !self.enabled {
            return open("the engine runs with --iptables=false");
        }
        if !self.enabled6 && desired.nodes.iter().any(std::net::IpAddr::is_ipv6) {
            return open("the engine runs with --ip6tables=false");
        }
        let senders: Vec<_> = desired.dropped_senders().ok()?.iter().map(ToString::to_string).collect();
        (!senders.is_empty()).then(|| {
            format!(
                "WARNING: Overlay packets from {} were dropped: no node advertises such an address. If a node sends from it, start the engine with --default-network-opt overlay={TRUSTED_OPTION}=ADDRESS",
                senders.join(", ")
            )
        })
    }

    /// Returns the sender filter that should be installed in the kernel.
    fn active<'a>(&self, state: &'a State) -> Option<&'a SenderFilter> {
        state.desired.as_ref().filter(|filter| self.enabled && !filter.tunnels.is_empty())
    }

    fn write(&self, state: &mut State) {
        let installed = self.active(state).map(SenderFilter::install);
        // An outdated filter would shut out new nodes.
        if !matches!(installed, Some(Ok(())))
            && let Err(error) = SenderFilter::remove()
        {
            tracing::debug!(error = %chain(&error), "could not remove the filter of overlay networks");
        }
        let error = installed.and_then(|result| result.err()).map(|error| chain(&error));
        if error != state.error
            && let Some(error) = &error
        {
            tracing::warn!(%error, "overlay networks accept packets from any host");
        }
        state.error = error;
    }
}

/// Parses a comma-separated list of addresses and subnets.
fn parse_sources(text: &str) -> Result<Vec<Subnet>> {
    let parse = |item: &str| {
        let address = item.parse::<std::net::IpAddr>().ok().map(|address| Subnet::new(address, 128));
        address.or_else(|| item.parse().ok()).ok_or_else(|| {
            Error::bad(format!(
                "invalid {TRUSTED_OPTION} {item:?} in the default options of overlay networks: write addresses or subnets, as in 192.0.2.7,10.1.0.0/16"
            ))
        })
    };
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusted_sources_are_addresses_or_subnets() {
        let parsed = parse_sources("192.0.2.7, 10.1.2.3/16,fd00::1").unwrap();
        let parsed: Vec<_> = parsed.iter().map(ToString::to_string).collect();
        assert_eq!(parsed, ["192.0.2.7/32", "10.1.0.0/16", "fd00::1/128"]);
        assert!(parse_sources("10.0.0.0/8,node1").unwrap_err().message.contains("\"node1\""));
    }
}

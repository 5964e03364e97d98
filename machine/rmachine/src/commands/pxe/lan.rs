//! `rmachine pxe serve --listen`: the flags and checks for a real network, and the part that runs as root.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::routing::Network;
use machine_control::failure::Failure;
use machine_core::cluster::Cluster;
use machine_pxe::Subnet;
use machine_pxe::sockets::Sockets;

#[derive(Debug, Default, Args)]
pub(super) struct Leases {
    /// Addresses to lease with --listen [default: .10 to .250]
    #[arg(long, value_name = "FIRST-LAST", value_parser = range, requires = "listen", conflicts_with = "proxy")]
    range: Option<RangeInclusive<Ipv4Addr>>,
    /// Gateway for DHCP clients [default: this workstation's gateway]
    #[arg(long, value_name = "ADDRESS", requires = "listen", conflicts_with = "proxy")]
    gateway: Option<Ipv4Addr>,
    /// DNS server for DHCP clients; may be repeated [default: same as this workstation]
    #[arg(long, value_name = "ADDRESS", requires = "listen", conflicts_with = "proxy")]
    dns: Vec<Ipv4Addr>,
}

impl Leases {
    /// Returns the subnet from which to lease addresses. `address` is an address of the workstation, and selects the
    /// network. The flags can override that network's range, gateway and name servers.
    pub(super) fn subnet(&self, address: Ipv4Addr) -> Result<Subnet, Failure> {
        let refused = |reason: String| Failure::new(reason).code(Failure::CHECK_FAILED);
        let mut subnet = Subnet::of_workstation(address).map_err(refused)?;
        subnet.range = self.range.clone().unwrap_or(subnet.range);
        subnet.gateway = self.gateway.unwrap_or(subnet.gateway);
        if !self.dns.is_empty() {
            subnet.name_servers.clone_from(&self.dns);
        }
        subnet.check().map_err(refused)?;
        Ok(subnet)
    }
}

fn range(text: &str) -> Result<RangeInclusive<Ipv4Addr>, &'static str> {
    match text.split_once('-').map(|(first, last)| (first.parse(), last.parse())) {
        Some((Ok(first), Ok(last))) if first <= last => Ok(first..=last),
        _ => Err("write the lowest and the highest address, as 192.168.1.100-192.168.1.199"),
    }
}

/// Fails unless a computer on a real network can join this cluster.
pub(super) fn check_reachable(cluster: &Cluster) -> Result<(), Failure> {
    let name = &cluster.name;
    if !cluster.members.values().any(|member| member.complete && !member.worker) {
        let hint = format!(
            "install the first ones with `rmachine create -d metal --metal-interface INTERFACE --cluster {name} NAME...`"
        );
        let failure = Failure::new(format!("cluster `{name}` has no manager that could admit a machine"));
        return Err(failure.hint(hint).code(Failure::CHECK_FAILED));
    }
    let hint =
        "use a cluster whose managers are on the network: of the driver `metal` or `generic`, or on a bridge";
    Network::of(cluster)
        .require_reachable(name)
        .map_err(|failure| failure.hint(hint).code(Failure::CHECK_FAILED))
}

/// Arguments of `pxe open-ports`, as [`Sockets::open`] passes them to sudo.
#[derive(Debug, Args)]
pub(super) struct OpenPorts {
    /// Address to listen on
    address: Ipv4Addr,
    /// HTTP port
    http_port: u16,
    /// Unix socket that receives the ports
    receiver: PathBuf,
    /// Open the ports of a DHCP proxy too
    #[arg(long)]
    proxy: bool,
}

pub(super) fn open_ports(args: &OpenPorts) -> Result<ExitCode, Failure> {
    let sockets = Sockets::bind(args.address, args.http_port, args.proxy)
        .map_err(|error| Failure::because("the network is not served", &error))?;
    sockets.hand_over(&args.receiver).map_err(|error| {
        Failure::because(format!("could not pass the ports to {}", args.receiver.display()), &error)
    })?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_routed_cluster_with_a_manager_is_reachable() {
        let head = "head".parse().unwrap();
        let mut cluster =
            Cluster::new("lab".parse().unwrap(), String::new(), String::new(), [10, 66, 0, 0].into());
        cluster.admit(&head, &[]).unwrap();
        assert!(check_reachable(&cluster).unwrap_err().message.contains("no manager"));
        cluster.members.get_mut(&head).unwrap().complete = true;
        assert!(check_reachable(&cluster).unwrap_err().message.contains("private switch"));
        cluster.network = Ipv4Addr::UNSPECIFIED;
        assert!(check_reachable(&cluster).is_ok());
    }

    #[test]
    fn a_range_has_two_addresses_in_order() {
        assert_eq!(range("10.0.0.250-10.0.1.3").unwrap().count(), 10);
        for text in ["10.0.0.5", "10.0.0.5-9", "10.0.0.5-10.0.0.4"] {
            assert!(range(text).is_err(), "{text}");
        }
    }
}

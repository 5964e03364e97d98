//! Translates between the API's endpoint settings and the network's endpoint.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use engine_api::network::{EndpointIpam, EndpointSettings};
use engine_types::network::{Endpoint, mac_of};
use engine_types::{Error, Result};

use crate::names;
use crate::record::Record;

const SYSCTLS: &str = "com.docker.network.endpoint.sysctls";

/// The name of the interface in the container, if the user chose it.
pub fn interface_name(settings: &EndpointSettings) -> Option<&str> {
    let name = settings.driver_opts.as_ref()?.get("com.docker.network.endpoint.ifname")?;
    Some(name.as_str()).filter(|name| !name.is_empty())
}

/// Returns the sysctls of the container's interface as (path, value) pairs. A path looks like
/// `net/ipv4/conf/IFNAME/forwarding`.
pub fn sysctls(settings: &EndpointSettings) -> Vec<(String, String)> {
    requested(settings).filter_map(parse).collect()
}

fn requested(settings: &EndpointSettings) -> impl Iterator<Item = &str> {
    let all = settings.driver_opts.as_ref().and_then(|options| options.get(SYSCTLS));
    all.into_iter().flat_map(|all| all.split(','))
}

/// Parses `net.X.Y.IFNAME.Z=V` into the path `net/X/Y/IFNAME/Z` and the value `V`. `IFNAME` is a literal placeholder
/// for the interface's name, and clients may write it in lower case.
fn parse(entry: &str) -> Option<(String, String)> {
    let (key, value) = entry.split_once('=')?;
    let parts: Vec<&str> = key.splitn(5, '.').collect();
    let [net, family, kind, interface, name] = parts[..] else { return None };
    let is_plain = |part: &str| !part.is_empty() && !part.contains(['/', '.']);
    let fits = net == "net"
        && matches!(family, "ipv4" | "ipv6" | "mpls")
        && interface.eq_ignore_ascii_case("IFNAME")
        && is_plain(kind)
        && is_plain(name);
    fits.then(|| (format!("{net}/{family}/{kind}/IFNAME/{name}"), value.to_owned()))
}

/// Rejects sysctls that do not apply to the endpoint's interface.
pub fn check_sysctls(settings: &EndpointSettings) -> Result<()> {
    match requested(settings).find(|entry| parse(entry).is_none()) {
        Some(wrong) => Err(Error::bad(format!(
            "invalid endpoint settings:\nunrecognised network interface sysctl '{wrong}'; represent 'net.X.Y.ethN.Z=V' as 'net.X.Y.IFNAME.Z=V', 'X' must be 'ipv4', 'ipv6' or 'mpls'"
        ))),
        None => Ok(()),
    }
}

/// Whether a container uses IPv6 in a network that offers it. A container can disable IPv6 globally or per endpoint.
pub fn uses_ipv6(record: &Record, settings: &EndpointSettings) -> bool {
    let everywhere = record.host.sysctls.iter().flatten();
    let is_off =
        everywhere.filter(|(key, _)| *key == "net.ipv6.conf.all.disable_ipv6").any(|(_, v)| v == "1")
            || sysctls(settings).contains(&("net/ipv6/conf/IFNAME/disable_ipv6".into(), "1".into()));
    !is_off
}

/// Copies an endpoint's ID and addresses into the settings that inspect shows.
pub fn show(shown: &mut EndpointSettings, endpoint: &Endpoint, internal: bool) {
    fn text(address: Option<impl ToString>) -> String {
        address.map(|address| address.to_string()).unwrap_or_default()
    }
    shown.network_id.clone_from(&endpoint.network);
    shown.endpoint_id.clone_from(&endpoint.id);
    shown.ip_address = text(endpoint.address);
    shown.ip_prefix_len = endpoint.prefix;
    shown.gateway = text(if internal { None } else { endpoint.gateway });
    shown.global_ipv6_address = text(endpoint.address6);
    shown.global_ipv6_prefix_len = endpoint.prefix6;
    shown.ipv6_gateway = text(if internal { None } else { endpoint.gateway6 });
    shown.mac_address.clone_from(&endpoint.mac);
}

/// Removes an endpoint's runtime data from the settings, keeping what the user requested.
pub fn clear(shown: &mut EndpointSettings) {
    let address =
        [&shown.ip_address, &shown.global_ipv6_address].into_iter().find_map(|a| a.parse::<IpAddr>().ok());
    // Clear a MAC address that was derived from the IP address, but keep one that the user chose.
    if address.is_some_and(|address| shown.mac_address == mac_of(address)) {
        shown.mac_address.clear();
    }
    shown.endpoint_id.clear();
    shown.ip_address.clear();
    shown.ip_prefix_len = 0;
    shown.gateway.clear();
    shown.global_ipv6_address.clear();
    shown.global_ipv6_prefix_len = 0;
    shown.ipv6_gateway.clear();
}

/// Rejects invalid addresses before anything is looked up.
pub fn check_addresses(ipam: &EndpointIpam) -> Result<()> {
    let wrong = |what: &str, text: &str| {
        Error::bad(format!("invalid endpoint settings:\ninvalid {what} address: {text}"))
    };
    let v4 = ipam.ipv4_address.as_str();
    let v6 = ipam.ipv6_address.as_str();
    if !v4.is_empty() && v4.parse::<Ipv4Addr>().is_err() {
        return Err(wrong("IPv4", v4));
    }
    if !v6.is_empty() && !v6.parse::<Ipv6Addr>().is_ok_and(|address| address.to_ipv4_mapped().is_none()) {
        return Err(wrong("IPv6", v6));
    }
    let is_local = |text: &String| match text.parse() {
        Ok(IpAddr::V4(address)) => address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_unicast_link_local(),
        Err(_) => false,
    };
    match ipam.link_local_ips.iter().flatten().find(|text| !is_local(text)) {
        Some(bad) => Err(wrong("link-local IP", bad)),
        None => Ok(()),
    }
}

/// Adds the container's short ID as an alias, for networks with name resolution.
pub fn add_own_name(id: &str, settings: &mut EndpointSettings) {
    let short = names::short(id).to_owned();
    let aliases = settings.aliases.get_or_insert_default();
    if !aliases.contains(&short) {
        aliases.push(short);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(sysctls: &str) -> EndpointSettings {
        let options = [(SYSCTLS.to_owned(), sysctls.to_owned())];
        EndpointSettings { driver_opts: Some(options.into()), ..EndpointSettings::default() }
    }

    #[test]
    fn settings_of_the_interface() {
        let two = settings("net.ipv4.conf.ifname.forwarding=1,net.ipv6.conf.IFNAME.accept_ra=2");
        let wanted = [("net/ipv4/conf/IFNAME/forwarding", "1"), ("net/ipv6/conf/IFNAME/accept_ra", "2")];
        assert_eq!(sysctls(&two), wanted.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert!(check_sysctls(&two).is_ok() && check_sysctls(&EndpointSettings::default()).is_ok());
        for wrong in [
            "",
            "net.ipv4.conf.eth0.forwarding=1",
            "net.core.conf.IFNAME.x=1",
            "net.ipv4.conf.IFNAME.forwarding",
            "net.ipv4.conf.IFNAME.../../../kernel/core_pattern=x",
            "kernel.ipv4.conf.IFNAME.x=1",
        ] {
            let error = check_sysctls(&settings(wrong)).expect_err(wrong).message;
            assert!(error.contains("unrecognised network interface sysctl"), "{error}");
        }
    }

    #[test]
    fn what_was_chosen_outlives_a_stop() {
        let address: std::net::Ipv4Addr = "10.0.0.2".parse().unwrap();
        for (mac, kept) in [(mac_of(address), ""), ("02:00:00:00:00:07".into(), "02:00:00:00:00:07")] {
            let endpoint = Endpoint { address: Some(address), mac, ..Endpoint::default() };
            let mut settings = EndpointSettings::default();
            show(&mut settings, &endpoint, false);
            assert_eq!(settings.ip_address, "10.0.0.2");
            clear(&mut settings);
            // Clear again, as happens when a start fails before an address is assigned.
            clear(&mut settings);
            assert_eq!((settings.ip_address.as_str(), settings.mac_address.as_str()), ("", kept));
        }
    }

    #[test]
    fn ipv6_can_be_turned_off() {
        let mut record = Record::default();
        assert!(uses_ipv6(&record, &settings("net.ipv6.conf.IFNAME.accept_ra=2")));
        assert!(!uses_ipv6(&record, &settings("net.ipv6.conf.IFNAME.disable_ipv6=1")));
        record.host.sysctls = Some([("net.ipv6.conf.all.disable_ipv6".into(), "1".into())].into());
        assert!(!uses_ipv6(&record, &EndpointSettings::default()));
    }
}

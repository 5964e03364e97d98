//! The files of a container's network: hosts, hostname and resolv.conf.

use std::net::IpAddr;
use std::path::Path;

use engine_core::Result;
use engine_core::record::Record;
use engine_core::spec::file_mount;
use engine_net::dual_stack::files::{self, Resolver};
use engine_runtime::spec::Mount;

use super::Daemon;
use super::container::Container;
use super::networks::Role;

impl Daemon {
    /// Written in place, because running containers have them mounted.
    pub(crate) fn write_files(&self, container: &Container, record: &Record) -> Result<()> {
        let host_mode = record.host.network() == "host";
        let resolver = self.resolver(record);
        let embedded =
            record.networks.keys().any(|n| self.networks.find(n).is_ok_and(|n| n.net.embedded_dns));
        let resolv = match () {
            () if embedded => resolver.embedded_text(),
            () if host_mode => resolver.host_text(),
            () => resolver.text(has_ipv6_address(record)),
        };
        let hosts = match host_mode {
            true => {
                std::fs::read_to_string("/etc/hosts").unwrap_or_else(|_| files::hosts(true, &[]))
                    + &extra_lines(record, self)
            }
            false => files::hosts(loopback_has_ipv6(record), &self.host_entries(record)),
        };
        let write = |name: &str, text: &str| std::fs::write(container.dir.join(name), text);
        write("resolv.conf", &resolv)?;
        write("hosts", &hosts)?;
        Ok(write("hostname", &files::hostname(&record.config.hostname))?)
    }

    pub(crate) fn resolver(&self, record: &Record) -> Resolver {
        let host = Resolver::parse(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());
        let ips = |list: &[String]| -> Vec<IpAddr> { list.iter().filter_map(|s| s.parse().ok()).collect() };
        let pick = |own: &Option<Vec<String>>, daemon: &[String]| -> Vec<String> {
            own.clone().filter(|l| !l.is_empty()).unwrap_or_else(|| daemon.to_vec())
        };
        host.overridden(
            &ips(&pick(&record.host.dns, &self.config.dns)),
            &pick(&record.host.dns_search, &self.config.dns_search),
            &pick(&record.host.dns_options, &self.config.dns_options),
        )
    }

    fn host_entries(&self, record: &Record) -> Vec<(String, String)> {
        let mut entries = Vec::new();
        for extra in record.host.extra_hosts.iter().flatten() {
            entries.extend(self.extra_host(extra));
        }
        for link in self.links(record) {
            entries.push((link.address.to_string(), link.names()));
        }
        let name = match record.config.domainname.as_str() {
            // A name with dots is known by its first word too.
            "" => match record.config.hostname.split_once('.') {
                Some((first, _)) => format!("{} {first}", record.config.hostname),
                None => record.config.hostname.clone(),
            },
            domain => format!("{0}.{domain} {0}", record.config.hostname),
        };
        // Programs advertise the address of their host name, which peers can reach neither on the gateway bridge
        // nor in the ingress network.
        let is_ingress = |id: &str| self.networks.find(id).is_ok_and(|network| network.role == Role::Ingress);
        let is_named = |id: &str| {
            record.networks.values().any(|it| it.network_id == id)
                && (record.networks.len() == 1 || !is_ingress(id))
        };
        let own = record.endpoints.iter().filter(|it| is_named(&it.network)).flat_map(|it| it.addresses());
        entries.extend(own.map(|(address, _)| (address.to_string(), name.clone())));
        entries
    }

    /// `name:address`, where the address may be `host-gateway`.
    fn extra_host(&self, text: &str) -> Option<(String, String)> {
        let (name, address) = text.split_once([':', '='])?;
        if address != "host-gateway" {
            return Some((address.to_owned(), name.to_owned()));
        }
        let gateway = self.config.host_gateway.or_else(|| {
            let bridge = self.networks.find("bridge").ok()?;
            bridge.net.pools().find_map(|pool| pool.gateway)
        })?;
        Some((gateway.to_string(), name.to_owned()))
    }
}

fn extra_lines(record: &Record, daemon: &Daemon) -> String {
    let extra = record.host.extra_hosts.iter().flatten().filter_map(|e| daemon.extra_host(e));
    extra.map(|(address, name)| format!("{address}\t{name}\n")).collect()
}

pub(crate) fn file_mounts(dir: &Path, readonly: bool) -> Vec<Mount> {
    ["resolv.conf", "hostname", "hosts"]
        .map(|name| file_mount(&dir.join(name), &format!("/etc/{name}"), readonly))
        .into()
}

fn has_ipv6_address(record: &Record) -> bool {
    record.endpoints.iter().any(|endpoint| endpoint.address6.is_some())
}

/// Whether `::1` is there: the kernel may lack IPv6, and the container may have turned it off.
fn loopback_has_ipv6(record: &Record) -> bool {
    let is_off = |interface: &str| {
        let name = format!("net.ipv6.conf.{interface}.disable_ipv6");
        record.host.sysctls.iter().flatten().any(|(key, value)| *key == name && value == "1")
    };
    Path::new("/proc/sys/net/ipv6").exists() && !is_off("all") && !is_off("lo")
}

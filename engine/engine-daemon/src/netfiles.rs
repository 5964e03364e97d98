//! Writes a container's hosts, hostname and resolv.conf files.

use std::net::IpAddr;
use std::path::Path;

use engine_core::Result;
use engine_core::record::Record;
use engine_core::spec::file_mount;
use engine_net::dual_stack::files::{self, Resolver};
use engine_runtime::spec::Mount;
use serde::{Deserialize, Serialize};

use super::Daemon;
use super::container::Container;
use super::networks::Role;

/// The network files as the engine last generated them. Any difference from the actual files is a change that the
/// container made itself.
#[derive(Serialize, Deserialize)]
struct Generated {
    hosts: String,
    resolv_conf: String,
}

impl Generated {
    const FILE: &str = "generated.json";

    /// Loads the generated contents. Returns `None` if the file is missing or unreadable, as for a container that was
    /// started by an earlier release of the engine.
    fn load(dir: &Path) -> Option<Generated> {
        serde_json::from_slice(&std::fs::read(dir.join(Self::FILE)).ok()?).ok()
    }

    /// Saves the generated contents without syncing, since they are needed only while the container runs.
    fn save(&self, dir: &Path) -> Result<()> {
        Ok(std::fs::write(dir.join(Self::FILE), serde_json::to_vec(self).map_err(std::io::Error::other)?)?)
    }
}

impl Daemon {
    /// Writes the network files for a start. As in Docker, the previous run's changes are discarded.
    pub(crate) fn write_files(&self, container: &Container, record: &Record) -> Result<()> {
        let generated = self.generate_files(record);
        // Write the files in place, because containers that share the network may have them mounted.
        let write = |name: &str, text: &str| std::fs::write(container.dir.join(name), text);
        write("resolv.conf", &generated.resolv_conf)?;
        write("hosts", &generated.hosts)?;
        write("hostname", &files::hostname(&record.config.hostname))?;
        generated.save(&container.dir)
    }

    /// Updates the files of a running container, and keeps what the container has changed in them.
    pub(crate) fn update_files(&self, container: &Container, record: &Record) -> Result<()> {
        let Some(old) = Generated::load(&container.dir) else { return self.write_files(container, record) };
        let new = self.generate_files(record);
        if old.hosts != new.hosts {
            let path = container.dir.join("hosts");
            let current = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
            std::fs::write(&path, files::merge_hosts(&current, &old.hosts, &new.hosts))?;
        }
        let path = container.dir.join("resolv.conf");
        if old.resolv_conf != new.resolv_conf && std::fs::read(&path)? == old.resolv_conf.as_bytes() {
            std::fs::write(&path, &new.resolv_conf)?;
        }
        new.save(&container.dir)
    }

    fn generate_files(&self, record: &Record) -> Generated {
        let host_mode = record.host.network() == "host";
        let embedded =
            record.networks.keys().any(|n| self.networks.find(n).is_ok_and(|n| n.net.embedded_dns));
        let resolv_conf = match () {
            () if embedded => self.resolver(record).embedded_text(),
            () if host_mode => files::with_zones(&self.resolver(record).host_text(), &host_resolv_conf()),
            () => self.overridden(resolver_without_stub(), record).text(has_ipv6_address(record)),
        };
        let hosts = match host_mode {
            true => {
                std::fs::read_to_string("/etc/hosts").unwrap_or_else(|_| files::hosts(true, &[]))
                    + &extra_lines(record, self)
            }
            false => files::hosts(loopback_has_ipv6(record), &self.host_entries(record)),
        };
        Generated { hosts, resolv_conf }
    }

    pub(crate) fn resolver(&self, record: &Record) -> Resolver {
        self.overridden(host_resolver(), record)
    }

    fn overridden(&self, host: Resolver, record: &Record) -> Resolver {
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
            // A host name with dots also gets its first label as an alias.
            "" => match record.config.hostname.split_once('.') {
                Some((first, _)) => format!("{} {first}", record.config.hostname),
                None => record.config.hostname.clone(),
            },
            domain => format!("{0}.{domain} {0}", record.config.hostname),
        };
        // Programs advertise the address that their host name resolves to. Avoid addresses on the gateway bridge and
        // the ingress network, which peers cannot reach.
        let is_ingress = |id: &str| self.networks.find(id).is_ok_and(|network| network.role == Role::Ingress);
        let is_named = |id: &str| {
            record.networks.values().any(|it| it.network_id == id)
                && (record.networks.len() == 1 || !is_ingress(id))
        };
        let own = record.endpoints.iter().filter(|it| is_named(&it.network)).flat_map(|it| it.addresses());
        entries.extend(own.map(|(address, _)| (address.to_string(), name.clone())));
        entries
    }

    /// Expands `name:address` into `(address, name)` entries for the hosts file. The special address `host-gateway`
    /// gives one entry for each of the host's gateway addresses.
    fn extra_host(&self, text: &str) -> Vec<(String, String)> {
        let Some((name, address)) = text.split_once([':', '=']) else { return Vec::new() };
        if address != "host-gateway" {
            return vec![(address.trim_matches(['[', ']']).to_owned(), name.to_owned())];
        }
        self.host_gateways().iter().map(|gateway| (gateway.to_string(), name.to_owned())).collect()
    }

    /// Returns the addresses that `host-gateway` resolves to.
    pub fn host_gateways(&self) -> Vec<std::net::IpAddr> {
        let mut gateways = self.config.host_gateways.clone();
        if gateways.is_empty() {
            gateways = hostos_names::workstation::own_addresses();
        }
        if let (true, Ok(bridge)) = (gateways.is_empty(), self.networks.find("bridge")) {
            gateways.extend(bridge.net.pools().filter_map(|pool| pool.gateway));
        }
        gateways
    }
}

fn host_resolv_conf() -> String {
    std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default()
}

fn host_resolver() -> Resolver {
    let mut resolver = Resolver::parse(&host_resolv_conf());
    let mut since_boot = engine_net::dual_stack::workstation::network().search;
    since_boot.retain(|domain| !resolver.search.contains(domain));
    resolver.search.extend(since_boot);
    resolver
}

/// Returns the host's resolver settings. If the only name server is systemd-resolved, returns its upstream servers
/// instead, because containers cannot reach systemd-resolved on the host's loopback.
fn resolver_without_stub() -> Resolver {
    let host = host_resolver();
    if host.servers != [IpAddr::from([127, 0, 0, 53])] {
        return host;
    }
    std::fs::read_to_string("/run/systemd/resolve/resolv.conf").map_or(host, |text| Resolver::parse(&text))
}

fn extra_lines(record: &Record, daemon: &Daemon) -> String {
    let extra = record.host.extra_hosts.iter().flatten().flat_map(|e| daemon.extra_host(e));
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

/// Whether the container has `::1`. The kernel may lack IPv6, or the container may have disabled it.
fn loopback_has_ipv6(record: &Record) -> bool {
    let is_off = |interface: &str| {
        let name = format!("net.ipv6.conf.{interface}.disable_ipv6");
        record.host.sysctls.iter().flatten().any(|(key, value)| *key == name && value == "1")
    };
    Path::new("/proc/sys/net/ipv6").exists() && !is_off("all") && !is_off("lo")
}

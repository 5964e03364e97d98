//! Derives the records of Kubernetes' DNS specification 1.1 from Services and EndpointSlices. This module does no I/O.
//!
//! ```text
//! SERVICE.NS.svc.cluster.local              A      the cluster IP, or the ready endpoints of a headless Service
//!                                           CNAME  the target of an ExternalName Service
//! HOST.SERVICE.NS.svc.cluster.local         A      one endpoint; HOST is its host name, or its address with dashes
//! _PORT._PROTO.SERVICE.NS.svc.cluster.local SRV    a named port
//! 10-244-0-2.NS.pod.cluster.local           A      the address in the name, here 10.244.0.2
//! 10.0.96.10.in-addr.arpa                   PTR    a Service, an endpoint of a headless Service, or an endpoint
//!                                                  that has a host name
//! ```
//!
//! As with CoreDNS, a Service's own name has the SRV records of all its ports. Helm charts use these records to find
//! peers.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr};

use engine_net::dual_stack::zone::{A, AAAA, Answer, PTR, Record, encode_name, reverse_address};
use kube_client::Snapshot;
use kube_client::objects::{EndpointSlice, Service};
use kube_core::{Range, Settings};

pub(crate) const NS: u16 = 2;
pub(crate) const CNAME: u16 = 5;
pub(crate) const SOA: u16 = 6;
pub(crate) const TXT: u16 = 16;
pub(crate) const SRV: u16 = 33;
const ANY: u16 = 255;

const DOMAIN: &str = "cluster.local";
const SERVER: &str = "ns.dns.cluster.local";
/// The TTL in seconds, for records and for negative answers.
const TTL: u32 = 5;
const MAX_ALIASES: usize = 8;

pub(crate) struct Zone {
    /// The records of each name, as pairs of type and data. A name that has no records but has subdomains is listed
    /// too, because DNS considers such a name to exist.
    names: BTreeMap<String, Vec<(u16, Vec<u8>)>>,
    /// The cluster's address ranges. No other DNS server can answer reverse lookups for them.
    ranges: [Range; 2],
    is_loaded: bool,
}

impl Zone {
    pub(crate) fn new(
        settings: &Settings,
        services: &Snapshot<Service>,
        slices: &Snapshot<EndpointSlice>,
    ) -> Self {
        let mut zone = Self {
            names: BTreeMap::new(),
            ranges: [settings.pod_range, settings.service_range],
            is_loaded: services.is_synced() && slices.is_synced(),
        };
        zone.add(DOMAIN, SOA, soa(DOMAIN).data);
        zone.add(DOMAIN, NS, encode_name(SERVER));
        zone.add(SERVER, A, settings.dns_address().octets().into());
        zone.add(&format!("dns-version.{DOMAIN}"), TXT, b"\x051.1.0".into());
        for service in services.iter() {
            zone.add_service(service);
        }
        for slice in slices.iter() {
            if let Some(service) = services.get(&slice.service_key()) {
                zone.add_endpoints(service, slice);
            }
        }
        // An endpoint may be in two slices for a moment.
        for records in zone.names.values_mut() {
            records.sort_unstable();
            records.dedup();
        }
        zone
    }

    fn add_service(&mut self, service: &Service) {
        let name = name_of(service);
        if service.spec.r#type == "ExternalName" {
            self.add(&name, CNAME, encode_name(&service.spec.external_name));
        } else if let Some(address) = service.cluster_ip() {
            self.add(&name, A, address.octets().into());
            self.add_reverse(address, &name);
            for port in &service.spec.ports {
                self.add_port(&name, &port.name, &port.protocol, port.port, &name);
            }
        }
    }

    fn add_endpoints(&mut self, service: &Service, slice: &EndpointSlice) {
        let name = name_of(service);
        let is_headless = service.spec.cluster_ip == "None";
        let all = service.spec.publish_not_ready_addresses;
        for endpoint in slice.endpoints.iter().filter(|endpoint| all || endpoint.is_ready()) {
            let Some(address) = endpoint.ip() else { continue };
            let host = match endpoint.hostname.as_str() {
                "" => format!("{}.{name}", address.to_string().replace('.', "-")),
                host => format!("{host}.{name}"),
            };
            self.add(&host, A, address.octets().into());
            if is_headless || !endpoint.hostname.is_empty() {
                self.add_reverse(address, &host);
            }
            if !is_headless {
                continue;
            }
            self.add(&name, A, address.octets().into());
            for port in &slice.ports {
                self.add_port(&name, &port.name, &port.protocol, port.port.try_into().unwrap_or(0), &host);
            }
            if slice.ports.is_empty() {
                self.add_port(&name, "", "", 0, &host);
            }
        }
    }

    fn add_port(&mut self, service: &str, name: &str, protocol: &str, port: u16, target: &str) {
        let priority = 0_u16;
        let weight = 100_u16;
        let mut data = [priority, weight, port].map(u16::to_be_bytes).concat();
        data.extend(encode_name(target));
        if !name.is_empty() {
            self.add(&format!("_{name}._{}.{service}", protocol.to_ascii_lowercase()), SRV, data.clone());
        }
        self.add(service, SRV, data);
    }

    fn add_reverse(&mut self, address: Ipv4Addr, name: &str) {
        let [a, b, c, d] = address.octets();
        self.add(&format!("{d}.{c}.{b}.{a}.in-addr.arpa"), PTR, encode_name(name));
    }

    fn add(&mut self, mut name: &str, kind: u16, data: Vec<u8>) {
        self.names.entry(name.to_owned()).or_default().push((kind, data));
        while let Some((_, parent)) = name.split_once('.')
            && is_in_domain(parent)
            && !self.names.contains_key(parent)
        {
            self.names.insert(parent.to_owned(), Vec::new());
            name = parent;
        }
    }

    /// Answers a question, or returns `None` if the name is outside our zones.
    pub(crate) fn answer(&self, name: &str, kind: u16) -> Option<Answer> {
        if !self.is_ours(name) {
            return None;
        }
        let mut answer = Answer::default();
        answer.ttl = TTL;
        let mut name = name.to_owned();
        for _ in 0..if self.is_loaded { MAX_ALIASES } else { 0 } {
            let Some(mut records) = self.records(&name) else {
                answer.is_missing = true;
                answer.authority.push(soa(&name));
                return Some(answer);
            };
            records.retain(|record| record.kind == kind || record.kind == CNAME || kind == ANY);
            // Most clients take the first record, so a random start spreads them.
            let start = RandomState::new().hash_one(kind) as usize % records.len().max(1);
            records.rotate_left(start);
            if records.is_empty() {
                answer.authority.push(soa(&name));
            }
            let services = records.iter().filter(|record| record.kind == SRV);
            for target in services.map(|record| decode_name(&record.data[6..])).collect::<BTreeSet<_>>() {
                answer
                    .additional
                    .extend(self.records(&target).into_iter().flatten().filter(|it| it.kind == A));
            }
            let alias = records.iter().find(|record| record.kind == CNAME && ![CNAME, ANY].contains(&kind));
            let target = alias.map(|alias| decode_name(&alias.data));
            answer.answers.extend(records);
            match target {
                Some(target) if self.is_ours(&target) => name = target,
                target => {
                    answer.unresolved = if [A, AAAA].contains(&kind) { target } else { None };
                    return Some(answer);
                }
            }
        }
        answer.answers.clear();
        answer.has_failed = true;
        Some(answer)
    }

    /// Returns whether this server is authoritative for a name. It is never authoritative for the reverse name of a
    /// public address outside the cluster. Otherwise a headless Service could take over that reverse name by listing
    /// the address.
    fn is_ours(&self, name: &str) -> bool {
        match reverse_address(name) {
            Some(IpAddr::V4(address)) => {
                self.ranges.iter().any(|range| range.contains(address))
                    || (address.is_private() && self.names.contains_key(name))
            }
            _ => is_in_domain(name),
        }
    }

    /// Returns the records of a name, or `None` if the name does not exist.
    fn records(&self, name: &str) -> Option<Vec<Record>> {
        let record =
            |(kind, data): &(u16, Vec<u8>)| Record { name: name.to_owned(), kind: *kind, data: data.clone() };
        match *name.split('.').collect::<Vec<_>>() {
            ["pod", _, _] | [_, "pod", _, _] => Some(Vec::new()),
            [dashed, _, "pod", _, _] => {
                let address: Ipv4Addr = dashed.replace('-', ".").parse().ok()?;
                Some(vec![record(&(A, address.octets().into()))])
            }
            _ => Some(self.names.get(name)?.iter().map(record).collect()),
        }
    }
}

fn is_in_domain(name: &str) -> bool {
    name.strip_suffix(DOMAIN).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn name_of(service: &Service) -> String {
    format!("{}.{}.svc.{DOMAIN}", service.metadata.name, service.metadata.namespace)
}

/// Returns the SOA record of the zone that contains `name`, which lets clients cache negative answers.
fn soa(name: &str) -> Record {
    let serial = 1;
    let refresh = 7200;
    let retry = 1800;
    let expiry = 86400;
    let times = [serial, refresh, retry, expiry, TTL].map(u32::to_be_bytes).concat();
    let data = [encode_name(SERVER), encode_name(&format!("hostmaster.{DOMAIN}")), times].concat();
    Record { name: if is_in_domain(name) { DOMAIN } else { "in-addr.arpa" }.to_owned(), kind: SOA, data }
}

/// The inverse of [`encode_name`].
pub(crate) fn decode_name(mut data: &[u8]) -> String {
    let mut labels = Vec::new();
    while let Some(length @ 1..) = data.split_off_first().copied()
        && let Some(label) = data.split_off(..usize::from(length))
    {
        labels.push(String::from_utf8_lossy(label));
    }
    labels.join(".")
}

//! Published ports. A port without an address is published on every machine. A port with an address, such as
//! 127.0.0.1, is bound to that address on the machine that runs the task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::{Value, json};

use crate::fields::{items, push, text};
use crate::networks;
use crate::project::{Project, Report};
use crate::service::Draft;

/// A port's published number or 0, its number in the container, and its protocol. Docker's client sorts by these.
type Key = (u16, u16, String);

#[derive(Default)]
struct Port {
    name: Value,
    is_host_mode: bool,
    /// Whether any entry of the file publishes the port without an address.
    is_public: bool,
    addresses: BTreeSet<String>,
}

pub(crate) fn publish(project: &mut Project<'_>, draft: &mut Draft<'_>) {
    let given = items(&draft.model["ports"]);
    let path = draft.path("ports");
    let mode = text(&draft.model["network_mode"]);
    if !given.is_empty() && ["host", "none"].contains(&mode.as_str()) {
        project.report.note(&path, format!("has no effect with `network_mode: {mode}`"));
        return;
    }
    let default_address = networks::default_host_address(project, draft.model);
    let report = &mut project.report;
    let mut ports = BTreeMap::new();
    for entry in given {
        add(&mut ports, entry, &default_address, &path, report);
    }
    let mut numbers = BTreeSet::new();
    for ((published, target, protocol), port) in ports {
        if published != 0 && !numbers.insert((published, protocol.clone())) {
            let problem = format!("port {published} leads to two ports of the container");
            report.refuse(&path, problem, "publish them under different numbers");
        }
        if !port.is_public {
            let addresses = Vec::from_iter(port.addresses);
            report.note(
                &path,
                format!(
                    "a port on {} is open only on the machine that runs the service",
                    addresses.join(" and ")
                ),
            );
            draft.at("S.PortAddresses")[format!("{published}:{target}/{protocol}")] = addresses.into();
        }
        let is_ingress = port.is_public && !port.is_host_mode;
        if is_ingress && *draft.at("EndpointSpec.Mode") == "dnsrr" {
            report.refuse(
                &path,
                "`endpoint_mode: dnsrr` has no address to forward to",
                "give the port `mode: host`",
            );
        } else if is_ingress {
            report.note(
                &path,
                "open on every machine; the service sees its clients' addresses only with `mode: host`",
            );
        }
        let spec = json!({
            "Name": port.name, "Protocol": protocol, "TargetPort": target, "PublishedPort": published,
            "PublishMode": if is_ingress { "ingress" } else { "host" },
        });
        push(&mut draft.spec, "EndpointSpec.Ports", spec);
    }
}

fn add(
    ports: &mut BTreeMap<Key, Port>,
    entry: &Value,
    default_address: &str,
    path: &str,
    report: &mut Report,
) {
    let protocol = entry["protocol"].as_str().unwrap_or("tcp").to_lowercase();
    if !["tcp", "udp"].contains(&protocol.as_str()) {
        return report.refuse(path, format!("{protocol} cannot be published"), "use `network_mode: host`");
    }
    if let Some(mode) = entry["mode"].as_str().filter(|mode| !["host", "ingress"].contains(mode)) {
        return report.refuse(path, format!("{mode} is not a mode"), "use ingress or host");
    }
    let published = text(&entry["published"]);
    let number = |text: &str| if text.is_empty() { Some(0) } else { text.parse::<u16>().ok() };
    let (first, last) = published.split_once('-').unwrap_or((&published, &published));
    let range = number(first).zip(number(last)).filter(|(first, last)| first <= last);
    let target = number(&text(&entry["target"])).filter(|target| *target != 0);
    let Some(((first, mut last), target)) = range.zip(target) else {
        let problem = format!("{published}:{} is not a valid port", text(&entry["target"]));
        return report.refuse(path, problem, "use numbers from 1 to 65535");
    };
    let address = entry["host_ip"].as_str().filter(|address| !address.is_empty()).unwrap_or(default_address);
    let address = match address.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() => Some(address.to_string()),
        Err(_) if !address.is_empty() => {
            return report.refuse(
                path,
                format!("{address} is not an IP address"),
                "write one such as 127.0.0.1",
            );
        }
        _ => None,
    };
    if first < last && address.is_some() {
        report.note(path, format!("port {first} is used, where Compose picks one of {published}"));
        last = first;
    } else if first < last {
        report.note(path, format!("all of {published} lead to port {target}, where Compose picks one"));
    }
    for published in first..=last {
        let port = ports.entry((published, target, protocol.clone())).or_default();
        port.name = entry["name"].clone();
        port.is_host_mode |= entry["mode"] == "host";
        port.is_public |= address.is_none();
        port.addresses.extend(address.clone());
    }
}

/// Refuses a port that two services publish. They may share one in host mode, since placement keeps them apart.
pub(crate) fn check_conflicts(project: &mut Project<'_>) {
    let mut owners = BTreeMap::new();
    for service in &project.deployment.services {
        for port in
            items(&service.spec["EndpointSpec"]["Ports"]).iter().filter(|port| port["PublishedPort"] != 0)
        {
            let number = format!("{}/{}", port["PublishedPort"], text(&port["Protocol"]));
            let is_ingress = port["PublishMode"] == "ingress";
            let (owner, was_ingress) = *owners.entry(number.clone()).or_insert((&service.key, is_ingress));
            if *owner != service.key && (is_ingress || was_ingress) {
                let path = format!("services.{}.ports", service.key);
                project.report.refuse(
                    &path,
                    format!("{owner} publishes port {number} too"),
                    "choose another number",
                );
                break;
            }
        }
    }
}

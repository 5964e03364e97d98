//! The stack's networks, and the names by which its services find each other.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::fields::{self, copy_items, entries, items, text};
use crate::project::{Project, Report};
use crate::service::{Draft, check_name};
use crate::{NAMESPACE_LABEL, Network};

/// The option of a network that gives the address for ports without their own.
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";

pub(crate) fn attach(project: &mut Project<'_>, draft: &mut Draft<'_>) {
    if !draft.model["container_name"].is_null() {
        project.report.note(
            &draft.path("container_name"),
            "is only a name on the network; the cluster names the containers",
        );
    }
    let path = draft.path("network_mode");
    match text(&draft.model["network_mode"]).as_str() {
        "" => {}
        "bridge" | "default" => {
            project
                .report
                .note(&path, "the service joins the stack's default network instead of a machine's bridge");
        }
        "host" => {
            project
                .report
                .note(&path, "the service has the network of the machine that runs it, which may change");
            *draft.at("T.Networks") = json!([{ "Target": "host" }]);
            return;
        }
        "none" => {
            *draft.at("S.NetworkMode") = "none".into();
            return;
        }
        mode if mode.contains(':') => {
            let hint =
                "put both services on one network and use their names, or run both programs in one container";
            project.report.refuse(&path, "containers of a cluster cannot share a network namespace", hint);
            return;
        }
        mode => {
            project.report.refuse(
                &path,
                format!("{mode} is not a mode"),
                "list the network under `networks`",
            );
            return;
        }
    }
    let further = further_names(project, draft);
    let mut attachments = Vec::new();
    for (key, options) in attached(draft.model) {
        let name = define(project, key);
        let mut aliases = Vec::new();
        if !is_predefined(&name) {
            aliases.extend(items(&options["aliases"]).iter().map(text));
            aliases.push(draft.key.to_owned());
            for alias in &further {
                if !aliases.contains(alias) {
                    aliases.push(alias.clone());
                }
            }
        }
        attachments.push(json!({ "Target": name, "Aliases": aliases, "DriverOpts": options["driver_opts"] }));
    }
    attachments.sort_by_key(|attachment| text(&attachment["Target"]));
    *draft.at("T.Networks") = attachments.into();
}

/// The address that a service's networks give to its ports, or an empty string.
pub(crate) fn default_host_address(project: &Project<'_>, service: &Value) -> String {
    let address = |(key, _): (&str, _)| project.model["networks"][key]["driver_opts"][HOST_BINDING].as_str();
    attached(service).into_iter().find_map(address).unwrap_or_default().to_owned()
}

/// Reports fixed addresses, which the cluster does not assign. They are refused if the project visibly relies on them.
pub(crate) fn check_fixed_addresses(project: &mut Project<'_>) {
    for (service, model) in entries(&project.model["services"]) {
        for (network, options) in entries(&model["networks"]) {
            for key in ["ipv4_address", "ipv6_address"] {
                let Some(address) = options[key].as_str() else { continue };
                let path = format!("services.{service}.networks.{network}.{key}");
                if is_mentioned(project.model, address) || is_in_a_file(project, address) {
                    let problem =
                        format!("the cluster assigns addresses itself, and the project relies on {address}");
                    project.report.refuse(
                        &path,
                        problem,
                        format!("use the name {service} instead of the address"),
                    );
                } else {
                    project.report.note(
                        &path,
                        "has no effect: the cluster assigns addresses, so use the service's name",
                    );
                }
            }
        }
    }
}

fn attached(service: &Value) -> Vec<(&str, &Value)> {
    let networks = entries(&service["networks"]);
    if networks.is_empty() { vec![("default", &Value::Null)] } else { networks }
}

fn is_predefined(network: &str) -> bool {
    matches!(network, "bridge" | "host")
}

/// The names that a service has under Compose besides its key, its aliases and its host name.
fn further_names(project: &Project<'_>, draft: &Draft<'_>) -> Vec<String> {
    let mut names = vec![text(&draft.model["container_name"])];
    let links = entries(&project.model["services"]).into_iter().flat_map(|(_, other)| items(&other["links"]));
    let links = links.filter_map(|link| link.as_str()?.split_once(':'));
    names.extend(links.filter(|(service, _)| *service == draft.key).map(|(_, alias)| alias.to_owned()));
    let first_container = format!("{}-{}-1", project.deployment.name, draft.key);
    if is_mentioned(project.model, &first_container) {
        names.push(first_container);
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Adds a network to the deployment, and returns its name.
fn define(project: &mut Project<'_>, key: &str) -> String {
    let definition = &project.model["networks"][key];
    let mut name = project.name_of(key, definition);
    if definition["external"] != true && name.contains('.') {
        name = name.replace('.', "-");
        project
            .report
            .note(&format!("networks.{key}"), format!("is called {name}, since a cluster allows no dots"));
    }
    if is_predefined(&name) || project.deployment.networks.iter().any(|network| network.name == name) {
        return name;
    }
    let mut network = Network { name: name.clone(), spec: None };
    if definition["external"] != true {
        let path = format!("networks.{key}");
        check_name(&name, &path, &mut project.report);
        let mut spec = spec(definition, &path, &mut project.report);
        spec["Name"] = name.as_str().into();
        spec["Labels"][NAMESPACE_LABEL] = project.deployment.name.as_str().into();
        network.spec = Some(spec);
    }
    project.deployment.networks.push(network);
    name
}

fn spec(definition: &Value, path: &str, report: &mut Report) -> Value {
    let mut spec = json!({ "Driver": "overlay" });
    fields::copy("networks.*", definition, path, &mut spec, report);
    match text(&definition["driver"]).as_str() {
        "" | "overlay" => {}
        "bridge" => {
            report.note(&format!("{path}.driver"), "the network is an overlay, so that it spans the machines")
        }
        driver => report.refuse(
            &format!("{path}.driver"),
            format!("a cluster has no network driver {driver}"),
            "remove it and publish `ports`, or give the service `network_mode: host`",
        ),
    }
    if definition["enable_ipv4"] == false {
        report.refuse(&format!("{path}.enable_ipv4"), "overlay networks carry IPv4 only", "remove it");
    }
    for (option, value) in entries(&definition["driver_opts"]) {
        if !option.starts_with("com.docker.network.bridge.") {
            spec["Options"][option] = text(value).into();
        } else if option != HOST_BINDING {
            report.note(
                &format!("{path}.driver_opts"),
                format!("{option} has no effect in an overlay network"),
            );
        }
    }
    let ipam = &definition["ipam"];
    if ipam["driver"].as_str().is_some_and(|driver| driver != "default") {
        report.refuse(&format!("{path}.ipam.driver"), "the only IPAM driver is `default`", "remove it");
    }
    spec["IPAM"]["Driver"] = ipam["driver"].clone();
    let path = format!("{path}.ipam.config");
    let mut subnets = copy_items("networks.*.ipam.config", &ipam["config"], &path, report);
    let count = subnets.len();
    subnets.retain(|subnet| !text(&subnet["Subnet"]).contains(':'));
    if subnets.len() < count || count > 1 {
        report.note(&path, "an overlay network uses only its first IPv4 subnet");
    }
    spec["IPAM"]["Config"] = subnets.into();
    fields::prune(&mut spec);
    spec
}

/// Whether a value of the model, outside of the definitions of networks, has this address or name.
fn is_mentioned(value: &Value, word: &str) -> bool {
    match value {
        Value::String(text) => has_word(text, word),
        Value::Array(items) => items.iter().any(|item| is_mentioned(item, word)),
        Value::Object(fields) => {
            fields.iter().any(|(key, value)| key != "networks" && is_mentioned(value, word))
        }
        _ => false,
    }
}

fn is_in_a_file(project: &Project<'_>, word: &str) -> bool {
    let encoded = project.deployment.files.iter().filter_map(|file| file.spec.as_ref()?["Data"].as_str());
    let mut contents = encoded.filter_map(|data| BASE64_STANDARD.decode(data).ok());
    contents.any(|content| has_word(&String::from_utf8_lossy(&content), word))
}

fn has_word(text: &str, word: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.match_indices(word).any(|(start, _)| {
        !text[..start].ends_with(is_alphanumeric) && !text[start + word.len()..].starts_with(is_alphanumeric)
    })
}

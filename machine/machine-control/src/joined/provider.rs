//! Gives a workstation the driver with which another workstation created a machine, so that it can start, kill and
//! remove that machine, change its firewall, and read its options.
//!
//! The driver's data is shared through the cluster, but the provider's credentials are this workstation's own. A
//! manager could tamper with the shared data, so that data is not allowed to decide where the credentials are sent.

use std::time::Duration;

use machine_store::Store;
use machine_types::{Record, State};
use serde_json::Value;
use uuid::Uuid;

use super::Membership;
use crate::context::{Context, variable};
use crate::drivers;
use crate::failure::Failure;
use crate::machine::Machine;

/// The drivers whose data holds no secrets, each with the environment variables that override its API endpoint.
const CLOUDS: [(&str, &[&str]); 3] = [
    ("amazonec2", &["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_EC2", "AWS_ENDPOINT"]),
    ("digitalocean", &["DIGITALOCEAN_ENDPOINT"]),
    ("hetzner", &["HCLOUD_ENDPOINT"]),
];
/// The other drivers whose data holds no secrets. It names hosts on the user's own network, so workers do not get it.
const PRIVATE: [&str; 3] = ["generic", METAL, PROXMOX];
const METAL: &str = "metal";
const PROXMOX: &str = "proxmox";
/// The settings of Proxmox that each workstation takes from its own variables.
const OWN_SETTINGS: [(&str, &str); 3] =
    [("Url", "PROXMOX_URL"), ("TokenId", "PROXMOX_TOKEN_ID"), ("Fingerprint", "PROXMOX_FINGERPRINT")];
/// The values with which cloud drivers record the provider's default endpoint.
const DEFAULT_ENDPOINTS: [&str; 2] = ["", "https://api.hetzner.cloud/v1"];
const SETTINGS: &str = "ProviderSettings";

/// Returns the driver's data for other workstations, if they can use it. Data from docker-machine is not shared, since
/// it contains credentials.
pub fn shared_data(machine: &Machine) -> Option<Value> {
    let is_cloud = CLOUDS.iter().any(|(driver, _)| *driver == machine.record.driver_name);
    if !is_cloud || machine_provision::is_from_docker_machine(&machine.place) {
        return None;
    }
    let mut data = machine.record.driver.clone();
    // Each workstation has its own names for AWS profiles.
    if let Some(settings) = data.get_mut(SETTINGS).and_then(Value::as_object_mut) {
        settings.retain(|key, _| !["Profile", "PrefersProfile"].contains(&key.as_str()));
    }
    Some(data)
}

/// Returns the driver's data for other administrators, if they can use it and [`shared_data`] has none.
pub fn private_data(machine: &Machine) -> Option<Value> {
    let is_usable = PRIVATE.contains(&machine.record.driver_name.as_str())
        && !machine_provision::is_from_docker_machine(&machine.place);
    is_usable.then(|| machine.record.driver.clone())
}

/// Returns whether the cloud drivers need this file of a machine's directory.
pub fn needs_file(name: &str) -> bool {
    ["account", "created-with", "cleanup.json", machine_driver_digitalocean::files::CLEANUP].contains(&name)
        || name.strip_prefix("uses-").is_some_and(|id| Uuid::try_parse(id).is_ok())
}

/// If the machine is a server that another workstation created at a provider, returns its [`original`]. Any other
/// machine is returned unchanged.
pub fn view(machine: Machine) -> Result<Machine, Failure> {
    if is_shared(&machine) { original(machine) } else { Ok(machine) }
}

/// Returns a machine with the driver that created it in place of `joined`, or unchanged if that driver's data is not
/// known here. Do not save the returned record: it lacks the data with which the `joined` driver reaches the machine.
pub fn original(machine: Machine) -> Result<Machine, Failure> {
    let Some((driver, host, mut data)) = creation(&machine) else { return Ok(machine) };
    let name = &machine.record.name;
    if let Some((_, variables)) = CLOUDS.iter().find(|(cloud, _)| *cloud == driver) {
        let allowed: Vec<String> = variables.iter().filter_map(|name| variable(name)).collect();
        if let Some(destination) = other_destination(&data, &allowed) {
            return Err(Failure::new(format!(
                "`{name}` was created through {destination}, which this workstation does not use"
            ))
            .hint(format!("if that is its provider's API, set {} to it", variables[0])));
        }
    } else if !PRIVATE.contains(&driver.as_str()) || !data.is_object() {
        return Ok(machine);
    } else {
        data["IPAddress"] = host.into();
        if driver == METAL {
            data["IsFromCluster"] = true.into();
        } else if driver == PROXMOX {
            use_own_proxmox(&mut data, variable).map_err(|failure| failure.within(name.as_str()))?;
        }
    }
    // The driver logs in to learn this workstation's address. Errors are ignored, because users without the `admin`
    // role have no ssh key and need none here.
    let _ = super::login::use_personal_key(&machine);
    let kind = drivers::find(&driver)?;
    let loaded = kind.load(&machine.place, data.clone())?;
    Ok(Machine::new(
        Record { driver_name: driver, driver: data, ..machine.record },
        kind,
        loaded,
        machine.place,
    ))
}

/// Returns a machine's [`original`] if this workstation knows the options with which the machine was created. It does
/// for its own machines. The options of others come through the cluster, once a workstation that has them has synced.
pub fn with_options(context: &Context, machine: &Machine) -> Result<Option<Machine>, Failure> {
    if !machine.capabilities().has_options {
        return Ok(None);
    }
    original(Machine::of(context, machine.record.clone())?).map(Some)
}

/// Returns the driver that created another workstation's machine, the machine's present host, and that driver's data.
fn creation(machine: &Machine) -> Option<(String, String, Value)> {
    let member = Membership::of(&machine.record)?;
    let host = member.host();
    let origin = member.origin?;
    Some((origin.driver, host, origin.server.or(member.driver_data)?))
}

/// Replaces the node and the token in a virtual machine's data with those of this workstation's variables.
fn use_own_proxmox(data: &mut Value, variable: impl Fn(&str) -> Option<String>) -> Result<(), Failure> {
    let settings = data.get_mut(SETTINGS).and_then(Value::as_object_mut);
    let settings = settings.ok_or_else(|| Failure::new("the cluster's record of it is damaged"))?;
    for (setting, name) in OWN_SETTINGS {
        settings.insert(setting.to_owned(), variable(name).into());
    }
    if settings["Url"].is_null() || settings["TokenId"].is_null() {
        return Err(Failure::new("another workstation created it at Proxmox, and this one has no token")
            .hint("set PROXMOX_URL, PROXMOX_TOKEN_ID and PROXMOX_TOKEN_SECRET, and PROXMOX_FINGERPRINT if it is needed"));
    }
    Ok(())
}

/// Returns whether the machine is a server that another workstation created at a provider, and [`view`] has its driver.
pub fn is_shared(machine: &Machine) -> bool {
    creation(machine).is_some_and(|(driver, ..)| driver == PROXMOX || CLOUDS.iter().any(|it| it.0 == driver))
}

/// Returns whether the machine is a real computer that rmachine installed, on this workstation or on another.
pub fn is_computer(machine: &Machine) -> bool {
    machine.kind.bare_metal().is_some() || creation(machine).is_some_and(|(driver, ..)| driver == METAL)
}

/// Asks the provider or the controller for the state of a machine that another workstation created. Only they can tell
/// a machine that hangs from one that is off, whose address may be another customer's by now.
///
/// Returns `None` for any other machine, and if they cannot be asked.
pub fn state(machine: &Machine, limit: Duration) -> Option<State> {
    if !is_shared(machine) && creation(machine).is_none_or(|(driver, ..)| driver != METAL) {
        return None;
    }
    let load = || Machine::in_store(&Store::at(&machine.place.store)?, machine.record.clone());
    let query = || original(load()?)?.state(limit);
    query().inspect_err(|failure| tracing::debug!(why = failure.message, "the provider was not asked")).ok()
}

/// Returns the first setting in `data` that would send requests to an untrusted endpoint, or `None` if `data` is safe.
/// The trusted endpoints are the provider's own and those in `allowed`.
fn other_destination<'a>(data: &'a Value, allowed: &[String]) -> Option<&'a Value> {
    let is_other = |(key, value): &(&String, &Value)| {
        let text = value.as_str().unwrap_or_default();
        match key.as_str() {
            "Endpoint" => !DEFAULT_ENDPOINTS.contains(&text) && !allowed.iter().any(|it| it == text),
            // The region becomes part of the endpoint's host name.
            "Region" => !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'),
            _ => false,
        }
    };
    // Reject anything but an object, because serde would also read the settings from an array.
    let Some(own) = data.as_object() else { return Some(data) };
    own.iter().chain(data[SETTINGS].as_object().into_iter().flatten()).find(is_other).map(|(_, value)| value)
}

#[test]
fn the_cluster_does_not_choose_where_credentials_go() {
    use serde_json::json;
    let allowed = ["https://own.example".to_owned()];
    for (settings, is_refused) in [
        (json!({ "Endpoint": null, "Region": "eu-central-1" }), false),
        (json!({ "Endpoint": "https://own.example" }), false),
        (json!({ "Endpoint": "https://other.example" }), true),
        (json!({ "Region": "other.example/" }), true),
    ] {
        for data in [json!({ SETTINGS: settings }), settings] {
            assert_eq!(other_destination(&data, &allowed).is_some(), is_refused, "{data}");
        }
    }
}

#[test]
fn a_workstation_sends_its_proxmox_token_only_to_its_own_node() {
    use serde_json::json;
    let mut data =
        json!({ SETTINGS: { "Url": "https://other", "TokenId": "ann", "Fingerprint": "AB", "Node": "pve" } });
    assert!(use_own_proxmox(&mut data.clone(), |_| None).is_err());
    use_own_proxmox(&mut data, |name| (name != "PROXMOX_FINGERPRINT").then(|| name.to_owned())).unwrap();
    let own =
        json!({ "Url": "PROXMOX_URL", "TokenId": "PROXMOX_TOKEN_ID", "Fingerprint": null, "Node": "pve" });
    assert_eq!(data[SETTINGS], own);
}

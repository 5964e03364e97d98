//! Lets a workstation start, kill and remove a cloud server that another workstation created, and change that server's
//! firewall.
//!
//! The driver's data is shared through the cluster, but the provider's credentials are this workstation's own. A
//! manager could tamper with the shared data, so that data is not allowed to decide where the credentials are sent.

use std::time::Duration;

use machine_store::Store;
use machine_types::{Record, State};
use serde_json::Value;
use uuid::Uuid;

use super::Membership;
use crate::context::variable;
use crate::drivers;
use crate::failure::Failure;
use crate::machine::Machine;

/// The drivers whose data holds no secrets, each with the environment variables that override its API endpoint.
const CLOUDS: [(&str, &[&str]); 3] = [
    ("amazonec2", &["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_EC2", "AWS_ENDPOINT"]),
    ("digitalocean", &["DIGITALOCEAN_ENDPOINT"]),
    ("hetzner", &["HCLOUD_ENDPOINT"]),
];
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

/// Returns whether the cloud drivers need this file of a machine's directory.
pub fn needs_file(name: &str) -> bool {
    ["account", "cleanup.json", machine_driver_digitalocean::files::CLEANUP].contains(&name)
        || name.strip_prefix("uses-").is_some_and(|id| Uuid::try_parse(id).is_ok())
}

/// If the machine is a cloud server that another workstation created, returns it with the provider's driver in place of
/// `joined`. Any other machine is returned unchanged. Do not save the returned record: it lacks the data with which the
/// `joined` driver reaches the machine.
pub fn view(machine: Machine) -> Result<Machine, Failure> {
    let Some(origin) = Membership::of(&machine.record).and_then(|member| member.origin) else {
        return Ok(machine);
    };
    let cloud = CLOUDS.iter().find(|(driver, _)| *driver == origin.driver);
    let (Some(data), Some((_, variables))) = (origin.server, cloud) else { return Ok(machine) };
    let allowed: Vec<String> = variables.iter().filter_map(|name| variable(name)).collect();
    if let Some(destination) = other_destination(&data, &allowed) {
        let name = &machine.record.name;
        return Err(Failure::new(format!(
            "`{name}` was created through {destination}, which this workstation does not use"
        ))
        .hint(format!("if that is its provider's API, set {} to it", variables[0])));
    }
    // The driver logs in to learn this workstation's address. Errors are ignored, because users without the `admin`
    // role have no ssh key and need none here.
    let _ = super::login::use_personal_key(&machine);
    let kind = drivers::find(&origin.driver)?;
    let driver = kind.load(&machine.place, data.clone())?;
    Ok(Machine::new(
        Record { driver_name: origin.driver, driver: data, ..machine.record },
        kind,
        driver,
        machine.place,
    ))
}

/// Returns whether the machine is a cloud server that another workstation created, so that [`view`] has its driver.
pub fn is_shared(machine: &Machine) -> bool {
    Membership::of(&machine.record).and_then(|member| member.origin?.server).is_some()
}

/// Asks the provider for the state of a cloud server that another workstation created. Only the provider can tell a
/// server that hangs from one that is off, whose address may be another customer's by now.
///
/// Returns `None` for any other machine, and if the provider cannot be asked.
pub fn state(machine: &Machine, limit: Duration) -> Option<State> {
    if !is_shared(machine) {
        return None;
    }
    let query =
        || view(Machine::in_store(&Store::at(&machine.place.store)?, machine.record.clone())?)?.state(limit);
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

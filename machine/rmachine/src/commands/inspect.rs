//! `rmachine inspect`: the record, and the machine's current details.

use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use go_template::{Missing, Template};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, name_or_default};
use machine_workstation::settings::without_password;
use serde_json::{Value, json};

/// Flags of `inspect`.
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Print with this Go template, e.g. '{{.Driver.IPAddress}}'
    #[arg(long, short, value_name = "TEMPLATE")]
    format: Option<String>,
}

pub(crate) fn run(context: &Context, args: &Inspect) -> Result<ExitCode, Failure> {
    let name = name_or_default(context, args.name.as_ref())?;
    let value = everything(&Machine::load(context, &name)?);
    let template = args.format.as_deref().unwrap_or("{{prettyjson .}}");
    let text = match template {
        "json" => value.to_string(),
        template => Template::parse(template)
            .and_then(|template| template.fill(&value, Missing::NoValue))
            .map_err(|error| Failure::new(error.to_string()))?,
    };
    say!("{text}");
    Ok(ExitCode::SUCCESS)
}

fn everything(machine: &Machine) -> Value {
    let mut value = serde_json::to_value(&machine.record).expect("a record is plain JSON");
    if let (Value::Object(all), Value::Object(live)) = (&mut value, machine.driver.live(&machine.place)) {
        all.extend(live);
    }
    if let Some(report) = machine_store::cards::report(&machine.place.dir) {
        value["Report"] = report;
    }
    hide_passwords(&mut value["HostOptions"]["EngineOptions"]);
    make_absolute(&mut value, &machine.place.store);
    add_common_fields(&mut value["Driver"], machine);
    value
}

/// Masks the passwords in the engine's variables and options, such as that of a proxy.
fn hide_passwords(value: &mut Value) {
    match value {
        // A label may be an e-mail address or an image's digest, which only look like a URL with a password.
        Value::String(text) if text.contains("://") || text.to_lowercase().contains("proxy=") => {
            *text = without_password(text);
        }
        Value::Array(items) => items.iter_mut().for_each(hide_passwords),
        Value::Object(fields) => fields.values_mut().for_each(hide_passwords),
        _ => {}
    }
}

/// Makes a record's paths absolute, since scripts pass them to other programs. The stored paths are relative, so that
/// the store can be moved.
fn make_absolute(value: &mut Value, store: &Path) {
    const PATHS: [&str; 8] = [
        "CertDir",
        "CaCertPath",
        "CaPrivateKeyPath",
        "ClientCertPath",
        "ClientKeyPath",
        "ServerCertPath",
        "ServerKeyPath",
        "StorePath",
    ];
    let absolute = |path: &mut Value| {
        // An empty path means that the option is not set.
        if let Some(text) = path.as_str().filter(|text| !text.is_empty()) {
            *path = json!(store.join(text));
        }
    };
    if let Some(options) = value["HostOptions"]["AuthOptions"].as_object_mut() {
        options.iter_mut().filter(|(key, _)| PATHS.contains(&key.as_str())).for_each(|(_, it)| absolute(it));
    }
    if let Some(key) = value["Driver"].get_mut("SSHKeyPath") {
        absolute(key);
    }
}

/// Adds the fields that every docker-machine driver has and that scripts read, even if our driver does not store them.
fn add_common_fields(driver: &mut Value, machine: &Machine) {
    let Some(fields) = driver.as_object_mut() else { return };
    let ssh = machine.driver.ssh();
    let swarm = &machine.record.host_options.swarm_options;
    let address = machine.driver.address().unwrap_or_default();
    // For an engine that was added without a driver, the address includes the port.
    let address = if machine.driver.has_own_engine() {
        address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host)
    } else {
        address.as_str()
    };
    for (field, value) in [
        ("IPAddress", json!(address)),
        ("MachineName", json!(machine.record.name)),
        ("SSHUser", json!(ssh.as_ref().map_or("", |ssh| &ssh.user))),
        ("SSHPort", json!(ssh.as_ref().map_or(0, |ssh| ssh.port))),
        ("SSHKeyPath", json!("")),
        ("StorePath", json!(machine.place.store)),
        ("SwarmMaster", json!(swarm.master)),
        ("SwarmHost", json!(swarm.host)),
        ("SwarmDiscovery", json!(swarm.discovery)),
    ] {
        fields.entry(field).or_insert(value);
    }
    if !machine.driver.has_own_engine() {
        fields.entry("Arch").or_insert(json!(machine.driver.arch()));
    }
}

#[test]
fn the_password_of_a_proxy_is_masked() {
    let options = |password: &str| {
        json!({
            "Env": [format!("HTTPS_PROXY=me:{password}@proxy:3128"), "NO_PROXY=a"],
            "ArbitraryFlags": [format!("http-proxy=http://me:{password}@proxy")],
            "Labels": ["image=web:1@sha256:0a"],
        })
    };
    let mut shown = options("sesame");
    hide_passwords(&mut shown);
    assert_eq!(shown, options("xxxxx"));
}

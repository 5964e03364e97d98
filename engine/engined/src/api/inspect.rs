//! Builds the response to a container inspect request.

use engine_api::ApiVersion;
use engine_api::host_config::{HostConfig, Ulimit};
use engine_api::network::EndpointSettings;
use engine_core::record::Record;
use engine_core::{Result, inspect, timestamp};
use engine_daemon::{Container, Daemon};
use serde_json::{Value, json};

/// Returns a container's ulimits, with the engine's defaults for those that the container does not set.
fn shown_ulimits(d: &Daemon, host: &HostConfig) -> Option<Vec<Ulimit>> {
    let mut all = host.ulimits.clone();
    for default in &d.config().ulimits {
        if !all.iter().flatten().any(|own| own.name == default.name) {
            let name = default.name.clone();
            let soft = default.soft;
            let hard = default.hard;
            all.get_or_insert_default().push(Ulimit { name, soft, hard });
        }
    }
    all
}

/// Builds the response to `GET /containers/{id}/json`.
pub(super) fn inspect(d: &Daemon, container: &Container, size: bool, version: ApiVersion) -> Result<Value> {
    let record = container.view().clone();
    let running = record.state.is_alive();
    let file = |name: &str| {
        if running || record.state.started_at != 0 {
            container.dir().join(name).display().to_string()
        } else {
            String::new()
        }
    };
    let log_path = match record.host.log_config.kind.as_str() {
        "json-file" if record.state.started_at != 0 => container.log_path().display().to_string(),
        _ => String::new(),
    };
    let execs = container.open_execs();
    let mut config = serde_json::to_value(&record.config).unwrap_or_default();
    if let Some(object) = config.as_object_mut() {
        object.entry("Volumes").or_insert(Value::Null);
    }
    let mut body = json!({
        "Id": record.id,
        "Created": timestamp::rfc3339(record.created),
        "Path": record.path,
        "Args": record.args,
        "State": inspect::shown_state(&record.state),
        "Image": record.image_id,
        "ResolvConfPath": file("resolv.conf"),
        "HostnamePath": file("hostname"),
        "HostsPath": file("hosts"),
        "LogPath": log_path,
        "Name": format!("/{}", record.name),
        "RestartCount": record.restart_count,
        "Driver": "overlay2",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": "",
        "ExecIDs": if execs.is_empty() { Value::Null } else { json!(execs) },
        "HostConfig": HostConfig {
            links: shown_links(d, &record),
            ulimits: shown_ulimits(d, &record.host),
            ..record.host.clone()
        },
        "GraphDriver": graph_driver(d, &record),
        "Mounts": shown_mounts(&record),
        "Config": config,
        "NetworkSettings": network_settings(d, &record, version),
    });
    let mounts = body["HostConfig"].get_mut("Mounts").and_then(Value::as_array_mut).into_iter().flatten();
    for mount in mounts.filter(|mount| mount["Type"] == "image").filter_map(Value::as_object_mut) {
        // An image mount's options are stored as volume options.
        if let Some(options) = mount.remove("VolumeOptions") {
            mount.insert("ImageOptions".into(), options);
        }
    }
    if version < ApiVersion::v1(42) {
        body["HostConfig"]["KernelMemory"] = 0.into();
        body["HostConfig"]["KernelMemoryTCP"] = 0.into();
    }
    if version >= ApiVersion::v1(48) {
        body["ImageManifestDescriptor"] = Value::Null;
    }
    if size {
        let (rw, root) = d.sizes(&record)?;
        body["SizeRw"] = rw.into();
        body["SizeRootFs"] = root.into();
    }
    Ok(body)
}

fn shown_links(d: &Daemon, record: &Record) -> Option<Vec<String>> {
    let linked = d.linked(record);
    let shown: Vec<String> =
        linked.iter().map(|(other, alias)| format!("/{}:/{}/{alias}", other.name(), record.name)).collect();
    Some(shown).filter(|shown| !shown.is_empty())
}

fn graph_driver(d: &Daemon, record: &Record) -> Value {
    let Some(writable) = d.image_store().writable(&record.id) else { return Value::Null };
    let lowers: Vec<String> = writable.lowers.iter().map(|p| p.display().to_string()).collect();
    // The overlay is mounted only in the container's namespace, so the path goes through the root of the container's
    // first process.
    let merged = match record.state.pid() {
        0 => writable.upper.with_file_name("merged"),
        pid => format!("/proc/{pid}/root").into(),
    };
    json!({
        "Data": {
            "LowerDir": lowers.join(":"),
            "MergedDir": merged,
            "UpperDir": writable.upper,
            "WorkDir": writable.work,
        },
        "Name": "overlay2",
    })
}

fn shown_mounts(record: &Record) -> Vec<Value> {
    let shown = record.mounts.iter().filter(|m| !m.hidden);
    shown.map(|m| serde_json::to_value(m.shown()).unwrap_or_default()).collect()
}

fn network_settings(d: &Daemon, record: &Record, version: ApiVersion) -> Value {
    let mut shown = inspect::network_settings(record);
    let names = |settings: &EndpointSettings| {
        let network =
            d.network(&settings.network_id).ok().filter(|network| network.id == settings.network_id);
        network.is_some_and(|network| network.net.embedded_dns).then(|| inspect::dns_names(record, settings))
    };
    if version < ApiVersion::v1(44) {
        return shown;
    }
    for (name, settings) in &record.networks {
        let own = &mut shown["Networks"][name];
        own["DNSNames"] = json!(names(settings));
        if version >= ApiVersion::v1(45) {
            // Since API 1.45, the container's short ID is listed in `DNSNames` but not in `Aliases`.
            own["Aliases"] = json!(inspect::own_aliases(record, settings));
        }
    }
    shown
}
